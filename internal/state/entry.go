package state

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// NewCommand returns a command of that kind. It fails for an unknown kind, and if body belongs to another kind.
func NewCommand(kind string, request string, at time.Time, requestor *api.EventRequestor, body any) (Command, error) {
	declared, ok := commands[kind]
	if !ok {
		return Command{}, fmt.Errorf("create command %q: unknown kind", kind)
	}
	if !declared.accepts(body) {
		return Command{}, fmt.Errorf("create command %q: wrong body type %T", kind, body)
	}
	data, err := json.Marshal(body)
	if err != nil {
		return Command{}, fmt.Errorf("create command %q: %w", kind, err)
	}
	cmd := Command{Kind: kind, Version: bodyVersion, Request: request, Time: at.UTC(), Requestor: requestor, Body: data}
	if requestor != nil {
		cmd.Standing = requestor.Standing
	}
	return cmd, nil
}

// EncodeEntry encodes one log entry: a JSON array of commands. Its first byte is '[', so that a future encoding can be
// distinguished.
func EncodeEntry(cmds []Command) ([]byte, error) {
	if len(cmds) == 0 {
		return nil, errors.New("encode entry: it has no command")
	}
	data, err := json.Marshal(cmds)
	if err != nil {
		return nil, fmt.Errorf("encode entry: %w", err)
	}
	return data, nil
}

// DecodeEntry is the inverse of EncodeEntry. It fails with api.StoreDamaged.
func DecodeEntry(data []byte) ([]Command, error) {
	cmds, err := decodeCommands(data)
	if err != nil {
		return nil, api.Errorf(api.StoreDamaged, "an entry of the log cannot be read: %v", err)
	}
	if len(cmds) == 0 {
		return nil, api.Errorf(api.StoreDamaged, "an entry of the log has no command")
	}
	return cmds, nil
}

// decodeCommands is decodeStrict for an array of commands. It reads one at a time, because the decoder would otherwise allocate
// several times the size of the entry for its buffer.
func decodeCommands(data []byte) ([]Command, error) {
	dec := newStrictDecoder(data)
	if opening, err := dec.Token(); opening != json.Delim('[') {
		return nil, cmp.Or(err, errors.New("it has no commands, because it is not a JSON array"))
	}
	var cmds []Command
	for dec.More() {
		cmds = append(cmds, Command{})
		if err := dec.Decode(&cmds[len(cmds)-1]); err != nil {
			return nil, err
		}
	}
	if _, err := dec.Token(); err != nil { // only the closing bracket is valid here
		return nil, err
	}
	return cmds, checkEnd(dec)
}

// decodeStrict reads exactly one JSON value. An unknown field is an error: a newer version has written it, and a member
// that ignored it would diverge.
func decodeStrict(data []byte, into any) error {
	dec := newStrictDecoder(data)
	if err := dec.Decode(into); err != nil {
		return err
	}
	return checkEnd(dec)
}

func newStrictDecoder(data []byte) *json.Decoder {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	return dec
}

// checkEnd fails unless only white space is left of a decoder's input.
func checkEnd(dec *json.Decoder) error {
	if _, err := dec.Token(); err != io.EOF {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}

// Check returns nil if this build and every member in view can apply c. It fails with api.StoreTooNew for a kind or
// version that this build does not know, with api.StoreDamaged for a body that it cannot read, and with
// api.UpgradeUnfinished while a member runs an older build, which would have to stop at such an entry.
func Check(c *Command, view *View) error {
	st, err := decodeStep(c)
	if err != nil {
		return err
	}
	if view.IsOutdated() && !slices.Contains(membershipKinds, c.Kind) {
		return view.OutdatedError()
	}
	if old := membersWithout(view.txn, st.requires); len(old) > 0 {
		return api.Errorf(api.UpgradeUnfinished,
			"An older incusd does not support this change, and the upgrade of these members is not complete: %s", strings.Join(old, ", "))
	}
	return nil
}

// Fit removes the optional fields of c that an outdated store lacks, so that its members can still return to their former release.
func Fit(c *Command, view *View) {
	if !view.Has(featureAuthorization) {
		c.Standing = api.Standing{}
	}
	if !view.Has(featureAudit) {
		c.Audit = nil
	}
	if c.Audit != nil {
		c.Audit = new(view.FitAudit(*c.Audit))
	}
	if !view.Has(featureRequestWindow) {
		c.Since = 0
	}
}

// Offline reports whether commands of that kind are only written into the tables of a server that is not part of a
// running cluster. In the log of a running cluster they would fence or forget its members.
func Offline(kind string) bool { return kind == KindClusterRecover || kind == KindClusterRestore }
