package operations

import "context"

// TransferProgress is the key for the progress of a copy or a move.
const TransferProgress = "fs_progress"

// A Task is the asynchronous part of a request, which a service returns after it has validated the request.
type Task func(ctx context.Context, progress Progress) error

// Progress receives a text such as "12.30MB (4.10MB/s)", and the key that the operation's metadata has for it.
type Progress func(key, text string)

// Under returns a function that reports all its texts under one key.
func (p Progress) Under(key string) func(text string) { return func(text string) { p(key, text) } }

// Report is the Progress of an operation. It replaces the metadata.
func (o *Op) Report(key, text string) { o.SetMetadata(map[string]any{key: text}) }
