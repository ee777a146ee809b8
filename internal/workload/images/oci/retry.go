package oci

import (
	"net/http"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
)

const (
	// attempts limits the requests for one document while the registry is overloaded.
	attempts = 4
	// maxDelay limits the pauses between them together. It leaves half of queryTimeout for the requests.
	maxDelay = queryTimeout / 2
)

// retrying repeats the requests that a registry or its token server refuses for the moment.
type retrying struct {
	http.RoundTripper
	client *Client
}

func (t retrying) RoundTrip(r *http.Request) (*http.Response, error) {
	var waited time.Duration
	for attempt := 1; ; attempt++ {
		response, err := t.RoundTripper.RoundTrip(r)
		if err != nil || !isTemporary(response.StatusCode) || r.Method == http.MethodHead { // a GET follows a failed HEAD
			return response, err
		}
		delay, isStated := retryAfter(response.Header)
		if !isStated {
			delay = time.Second << (attempt - 1)
		}
		isLast := attempt == attempts || delay > maxDelay-waited || r.Body != nil && r.GetBody == nil
		if isLast && response.StatusCode != http.StatusTooManyRequests {
			return response, nil
		}
		response.Body.Close()
		if isLast {
			return nil, t.client.rateLimited(response.Header)
		}
		if !wait.Sleep(r.Context(), delay) {
			return nil, r.Context().Err()
		}
		waited += delay
		if r.Body != nil {
			r = r.Clone(r.Context())
			if r.Body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

func isTemporary(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// retryAfter returns the delay that a response asks for, in seconds or by a date.
func retryAfter(header http.Header) (time.Duration, bool) {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second, true
	}
	date, err := http.ParseTime(value)
	return max(time.Until(date), 0), err == nil
}

func (c *Client) rateLimited(header http.Header) error {
	hint := "try again later"
	if delay, _ := retryAfter(header); delay >= time.Second {
		hint = "try again in " + delay.Round(time.Second).String()
	}
	if !c.hasLogin {
		hint += "; credentials usually raise the limit: set them in the remote or in images.registry.* of the project"
	}
	return api.Errorf(api.Unavailable, "Unable to fetch %s: 429 Too Many Requests", c.ref).
		WithHint("the registry limits the rate of pulls; %s", hint)
}
