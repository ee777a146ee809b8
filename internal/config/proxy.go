package config

import (
	"errors"
	"net/url"
	"slices"
	"strings"
)

// ParseProxy parses the address of a proxy; the default scheme is http. The error omits the value, which may contain a
// password.
func ParseProxy(value string) (*url.URL, error) {
	if !strings.Contains(value, "://") {
		value = "http://" + value
	}
	u, err := url.Parse(value)
	if err != nil || u.Hostname() == "" || !slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme) ||
		strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") { // an unescaped password, part of which was taken for the host
		return nil, errors.New("expected [http|https|socks5://][USER:PASSWORD@]HOST[:PORT], with the password percent-encoded")
	}
	return u, nil
}
