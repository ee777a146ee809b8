package compare

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// manyFiles is the number of files above which the whole file system is flushed. For fewer, as during the downtime of a move,
// the dirty data of other volumes would take longer than the files themselves.
const manyFiles = 256

// A server is the copy's end of a comparison.
type server struct {
	copy      Tree
	walker    *walker
	inspector *inspector
	baseline  opener
	// batch has the entries of the latest listing.
	batch []*entry
	// served has the requests for entries of that listing. Repeated ones could keep the disk busy without end.
	served map[servedItem]bool
}

type servedItem struct {
	op       string
	position int
}

// Serve is the copy's end of a comparison, and returns when Run has ended it. Nothing may change the copy meanwhile. What it
// cannot read is a difference, which Run reports. What it cannot write to the disk is an error.
func Serve(ctx context.Context, conn Conn, copy Tree) error {
	s := &server{copy: copy, walker: newWalker(copy), inspector: newInspector(copy, evict), baseline: opener{top: copy.Baseline}}
	defer s.walker.close()
	defer s.inspector.opener.close()
	defer s.baseline.close()
	for {
		var req request
		if err := conn.Receive(&req); err != nil || req.Op == opEnd {
			return err
		}
		answer, err := s.handle(ctx, req)
		if err != nil {
			return err
		}
		if err := conn.Send(answer); err != nil {
			return err
		}
	}
}

// flush writes the copy's file system to its disk, which is faster than doing so for many files one by one.
func (s *server) flush() error {
	top, err := os.Open(s.copy.Path)
	if err != nil {
		return err
	}
	defer top.Close()
	s.copy.Fresh = false
	return os.NewSyscallError("syncfs", unix.Syncfs(int(top.Fd())))
}

func (s *server) handle(ctx context.Context, req request) (answer response, err error) {
	if req.Op == opList {
		return s.list()
	}
	if len(req.Items) == 0 {
		return answer, ErrProtocol
	}
	var tasks []task
	for _, item := range req.Items {
		key := servedItem{req.Op, item.Position}
		if item.Position < 0 || item.Position >= len(s.batch) || s.served[key] {
			return answer, ErrProtocol
		}
		s.served[key] = true
		e := s.batch[item.Position]
		tasks = append(tasks, task{e, union(e.Size, item.Parts)})
	}
	switch {
	case req.Op == opParts && len(tasks) == 1:
		answer.Parts = changedParts(&s.inspector.opener, &s.baseline, tasks[0].entry)
		return answer, nil
	case req.Op == opInspect:
		if s.copy.Fresh && len(tasks) > manyFiles {
			if err := s.flush(); err != nil {
				return answer, err
			}
		}
		answer.Findings, err = s.inspector.inspect(ctx, tasks)
		return answer, err
	}
	return answer, ErrProtocol
}

func (s *server) list() (answer response, err error) {
	s.batch, s.served = s.batch[:0], map[servedItem]bool{}
	for len(s.batch) < batchSize {
		e, err := s.walker.next()
		if err != nil {
			return response{Failure: err.Error()}, nil
		}
		if e == nil {
			break
		}
		s.batch = append(s.batch, e)
	}
	answer.Listing, err = encodeListing(s.batch)
	return answer, err
}
