// Package failpoint lets tests fail or block the daemon between two steps of an operation.
//
// A package names its points in constants, and calls Func.At after each step. In production the Func is nil.
package failpoint

// A Func is called with the name of each point that is reached. It may block, or return an error with which the
// operation then fails. A nil Func does neither.
type Func func(point string) error

// At reports that point has been reached, and returns the error that a test injects there.
func (f Func) At(point string) error {
	if f == nil {
		return nil
	}
	return f(point)
}
