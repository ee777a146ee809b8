package resolve

import (
	"context"
	"net"
	"strings"
	"testing"
)

func TestSlowNameServerIsNotTakenForAnUnknownName(t *testing.T) {
	for _, test := range []struct {
		err  *net.DNSError
		slow bool
	}{
		{&net.DNSError{Name: "m2", IsTimeout: true}, true},
		{&net.DNSError{Name: "m2", UnwrapErr: context.Canceled}, true},
		{&net.DNSError{Name: "m2", IsNotFound: true}, false},
	} {
		cause := Func(nil).Explain(t.Context(), "m2:8443", test.err)
		if strings.Contains(cause.Message, "name server did not answer") != test.slow || strings.Contains(cause.Hint, "resolv.conf") != test.slow {
			t.Errorf("%+v: %s; %s", *test.err, cause, cause.Hint)
		}
	}
}
