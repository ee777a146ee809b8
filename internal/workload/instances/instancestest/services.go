package instancestest

// NoDepartures fakes the marks of a member that has never moved anything.
type NoDepartures struct{}

// MayHaveLeft returns false.
func (NoDepartures) MayHaveLeft(string) bool { return false }

// WasInterrupted returns false.
func (NoDepartures) WasInterrupted(string) bool { return false }
