package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"syscall"
)

// An Error is a user-facing error: a reason code, a message and a hint. It has the same form on the wire and in the
// replicated log.
type Error struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
	// Hint overrides the reason's default hint, unless it is empty.
	Hint string `json:"hint,omitempty"`
	// Code overrides the reason's HTTP status, unless it is 0.
	Code int `json:"code,omitempty"`
	// Detail is empty for most errors.
	Detail Detail `json:"detail,omitempty" yaml:"detail,omitempty"`
}

// Errorf returns an Error for reason whose message is formatted from format.
func Errorf(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// FormatTooNew returns the StoreTooNew error for data of a format that this build cannot read. A new format of any stored
// data takes the number N of the release 0.N.0 that introduces it, so an older build can name a release that it predates.
func FormatTooNew(subject string, format uint64) *Error {
	return Errorf(StoreTooNew, "%s has format %d, which needs incusd 0.%d.0 or later", subject, format, format)
}

// WithHint returns a copy of e with hint as the next step.
func (e *Error) WithHint(format string, args ...any) *Error {
	c := *e
	c.Hint = fmt.Sprintf(format, args...)
	return &c
}

// WithCode returns a copy of e with that HTTP status.
func (e *Error) WithCode(code int) *Error {
	c := *e
	c.Code = code
	return &c
}

func (e *Error) Error() string { return e.Message }

// Unwrap lets errors.Is(err, api.TokenExpired) find an Error with that reason.
func (e *Error) Unwrap() error { return e.Reason }

// Status returns the HTTP status for the answer.
func (e *Error) Status() int {
	if e.Code != 0 {
		return e.Code
	}
	return e.Reason.Status()
}

// NextStep returns what the user should do next. It may be empty.
func (e *Error) NextStep() string {
	if e.Hint != "" {
		return e.Hint
	}
	return e.Reason.Hint()
}

// AsError returns the refusal in err. If err has none, AsError returns one with the reason Internal and the text of
// err, so that every failure has a reason code. The reason is DiskFull if the system reported a lack of space.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		if full := err.Error(); full != e.Message {
			c := *e
			c.Message = full
			return &c
		}
		return e
	}
	if r, ok := errors.AsType[Reason](err); ok {
		return &Error{Reason: r, Message: err.Error()}
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return &Error{Reason: DiskFull, Message: err.Error(), Hint: "free space on that disk, then try again"}
	}
	return &Error{Reason: Internal, Message: err.Error()}
}

// ErrorMetadata is the metadata of an error envelope. Programs can rely on it, while the error's text is for people
// and may change.
type ErrorMetadata struct {
	Reason   Reason  `json:"reason" yaml:"reason"`
	Detail   Detail  `json:"detail,omitempty" yaml:"detail,omitempty"`
	Hint     string  `json:"hint,omitempty" yaml:"hint,omitempty"`
	Problems []Error `json:"problems,omitempty" yaml:"problems,omitempty"`
}

// Metadata returns what the envelope of e has beside its message and status.
func (e *Error) Metadata() ErrorMetadata {
	return ErrorMetadata{Reason: e.Reason, Detail: e.Detail, Hint: e.NextStep()}
}

// ToError returns the error of an envelope with these metadata. The reason is Internal if the server has sent none.
func (m ErrorMetadata) ToError(message string, code int) *Error {
	return &Error{Reason: cmp.Or(m.Reason, Internal), Detail: m.Detail, Message: message, Hint: m.Hint, Code: code}
}

// Failure returns the error of an operation that has ended, and its problems if it has several. It returns nil after a success.
func (op *Operation) Failure() (*Error, []Error) {
	if op.StatusCode == Success {
		return nil, nil
	}
	var metadata ErrorMetadata
	if data, err := json.Marshal(op.Metadata); err == nil {
		_ = json.Unmarshal(data, &metadata) // the metadata of Incus have no reason
	}
	return metadata.ToError(cmp.Or(op.Err, op.StatusCode.String()), 0), metadata.Problems
}
