package health

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/config/application"
	"incusd/internal/config/schema"
)

// The defaults of a Check, which are also Docker's.
const (
	defaultInterval = 30 * time.Second
	defaultTimeout  = 30 * time.Second
	defaultRetries  = 3
)

// A Check has the effective keys healthcheck.* of a container. The zero value is no check.
type Check struct {
	// Command, HTTP and TCP are the tests of a probe. All that are set must pass.
	Command   []string
	HTTP, TCP string

	Interval, Timeout, StartPeriod time.Duration
	Retries                        int
	// Restart says that an unhealthy container is restarted.
	Restart bool
}

// Exists reports whether the check has a test.
func (c Check) Exists() bool { return len(c.Command) > 0 || c.HTTP != "" || c.TCP != "" }

func (c Check) equal(other Check) bool { return reflect.DeepEqual(c, other) }

// Resolve returns the check of an expanded configuration. The check of the image, which may be nil, supplies the defaults. A test
// in the configuration replaces the image's test.
func Resolve(config map[string]string, image *application.Healthcheck) Check {
	image = cmp.Or(image, &application.Healthcheck{})
	c := Check{HTTP: config[api.HealthcheckHTTP], TCP: config[api.HealthcheckTCP], Restart: Restarts(config)}
	if script := config[api.HealthcheckCommand]; script != "" {
		c.Command = configuredCommand(script)
	}
	if !c.Exists() {
		c.Command = imageCommand(image.Test)
	}
	if enabled, isSet := api.ParseBool(config[api.HealthcheckEnabled]); isSet && !enabled || !c.Exists() {
		return Check{}
	}
	c.Interval = duration(config[api.HealthcheckInterval], cmp.Or(image.Interval, defaultInterval), schema.MinHealthDuration)
	c.Timeout = duration(config[api.HealthcheckTimeout], cmp.Or(image.Timeout, defaultTimeout), schema.MinHealthDuration)
	c.StartPeriod = duration(config[api.HealthcheckStartPeriod], image.StartPeriod, 0)
	retries, _ := strconv.Atoi(config[api.HealthcheckRetries])
	c.Retries = min(max(cmp.Or(retries, image.Retries, defaultRetries), 1), schema.MaxHealthRetries)
	return c
}

// Restarts reports whether an expanded configuration asks for the restart of an unhealthy container.
func Restarts(config map[string]string) bool { return config[api.HealthcheckAction] == "restart" }

func shell(script string) []string { return []string{"/bin/sh", "-c", script} }

// configuredCommand returns the arguments for healthcheck.command: a JSON list, as in a Dockerfile or in Compose, or a script.
func configuredCommand(value string) []string {
	var list []string
	if json.Unmarshal([]byte(value), &list) != nil || len(list) == 0 {
		return shell(value)
	}
	if args := imageCommand(list); args != nil {
		return args
	}
	return list
}

// imageCommand returns the arguments of an image's test; nil for NONE, and for an unknown form.
func imageCommand(test []string) []string {
	switch {
	case len(test) < 2:
		return nil
	case test[0] == "CMD":
		return test[1:]
	case test[0] == "CMD-SHELL":
		return shell(test[1])
	}
	return nil
}

// duration parses a key's value, or takes the fallback. It applies the key's bounds, which an image may exceed.
func duration(value string, fallback, least time.Duration) time.Duration {
	d, err := time.ParseDuration(value)
	if err != nil {
		d = fallback
	}
	return min(max(d, least), schema.MaxHealthDuration)
}
