package api

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
)

// MaxName is the longest name of a member or other object, in bytes.
const MaxName = 64

// ValidateName checks a name by the rules of the protocol. Names become part of URLs and file names.
func ValidateName(name string) error {
	if len(name) > MaxName {
		return fmt.Errorf("Maximum name length is %d characters", MaxName) //nolint // wire text
	}
	for _, r := range name {
		switch {
		case unicode.IsSpace(r):
			return fmt.Errorf("Name cannot contain white space")
		case strings.ContainsRune("$?&+\"'`*/", r), unicode.IsControl(r), r == unicode.ReplacementChar:
			return fmt.Errorf("Name contains invalid character %q", r)
		}
	}
	if name == "" || !isAlphanumeric(name[0]) || !isAlphanumeric(name[len(name)-1]) {
		return fmt.Errorf("Names must start and end with an alphanumeric character")
	}
	return nil
}

// ParseBool reads a boolean in the spellings of the protocol, in upper or lower case.
func ParseBool(text string) (value, ok bool) {
	switch strings.ToLower(text) {
	case "true", "1", "yes", "on":
		return true, true
	case "false", "0", "no", "off":
		return false, true
	}
	return false, false
}

func isAlphanumeric(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
}

// ValidateMemberName checks the name of a member. It fails with NameInvalid.
func ValidateMemberName(name string) error {
	if name == "none" || name == "." || name == ".." {
		return Errorf(NameInvalid, "Invalid cluster member name: %q is reserved", name).WithHint("choose another name")
	}
	if err := ValidateName(name); err != nil {
		return Errorf(NameInvalid, "Invalid cluster member name: %v", err)
	}
	return nil
}

// ValidateInstanceName checks the name of an instance, which is also its host name. It fails with NameInvalid.
func ValidateInstanceName(name string) error {
	if err := ValidateHostLabel(name); err != nil {
		return Errorf(NameInvalid, "Invalid instance name: %v", err).WithHint("choose another name")
	}
	return nil
}

// ValidateHostLabel checks that name can be a host name without a domain. Its error has no Reason.
func ValidateHostLabel(name string) error {
	_, notNumber := strconv.Atoi(name)
	switch {
	case strings.Contains(name, "/"):
		return errors.New(`The character "/" is reserved for snapshots`)
	case len(name) < 1 || len(name) > 63:
		return errors.New("Name must be 1-63 characters long")
	case strings.HasPrefix(name, "-"):
		return errors.New(`Name must not start with "-" character`)
	case strings.HasSuffix(name, "-"):
		return errors.New(`Name must not end with "-" character`)
	case notNumber == nil:
		return errors.New("Name cannot be a number")
	}
	for _, c := range []byte(name) {
		if !isAlphanumeric(c) && c != '-' {
			return errors.New("Name can only contain alphanumeric and hyphen characters")
		}
	}
	return nil
}

// ValidateGroupName checks the name of a cluster group. It fails with NameInvalid.
func ValidateGroupName(name string) error {
	if err := ValidateName(name); err != nil {
		return Errorf(NameInvalid, "Invalid cluster group name: %v", err)
	}
	return nil
}

// ParseList reads a value that is a list with commas, such as "a, b". White space around the parts does not count, nor do
// empty parts.
func ParseList(value string) []string {
	var parts []string
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}
