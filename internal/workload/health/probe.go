package health

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"incusd/internal/config/application"
	"incusd/internal/config/schema"
)

const (
	// maxFailure bounds the description of a failed probe, in characters.
	maxFailure = 400
	// maxHeaders bounds the headers of an HTTP response, in bytes. Its body is not read.
	maxHeaders = 64 << 10
	// codeNotFound is the exit code for a program that does not exist.
	codeNotFound = 127
	// shellSyntax has the characters that only a shell can interpret.
	shellSyntax = "|&;<>()$`*\n"
)

// probe runs the tests of a check in a container, and returns the first failure.
func probe(ctx context.Context, containers Containers, id string, c Check) (err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if c.TCP != "" {
		err = probeTCP(ctx, containers, id, c.TCP)
	}
	if c.HTTP != "" && err == nil {
		err = probeHTTP(ctx, containers, id, c.HTTP)
	}
	if len(c.Command) > 0 && err == nil {
		err = probeCommand(ctx, containers, id, c.Command)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("the probe timed out after %v", c.Timeout)
	}
	return err
}

// dial connects to a value of healthcheck.tcp from inside a container. It returns the error of the first address.
func dial(ctx context.Context, containers Containers, id, address string) (net.Conn, error) {
	candidates, failure := schema.ParseHealthAddress(address)
	for _, to := range candidates {
		conn, err := containers.Dial(ctx, id, to)
		if err == nil {
			return conn, nil
		}
		failure = cmp.Or(failure, err)
	}
	return nil, failure
}

func probeTCP(ctx context.Context, containers Containers, id, address string) error {
	conn, err := dial(ctx, containers, id, address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// probeHTTP sends one request. A bare Transport follows no redirect and uses no proxy.
func probeHTTP(ctx context.Context, containers Containers, id, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Header.Set("User-Agent", "incusd-healthcheck")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	transport := &http.Transport{
		// A Transport lets a dial and a handshake outlive their request, so the probe's context ends them.
		DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
			conn, err := dial(ctx, containers, id, address)
			if err == nil {
				context.AfterFunc(ctx, func() { conn.Close() })
			}
			return conn, err
		},
		// No certificate is issued for localhost, and the request has no secret.
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaders,
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	response.Body.Close()
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("the HTTP status is %d", response.StatusCode)
	}
	return nil
}

// probeCommand runs a command. In a container without a shell, it runs a script that consists of plain words directly.
func probeCommand(ctx context.Context, containers Containers, id string, args []string) error {
	code, output, err := containers.Run(ctx, id, args)
	script := args[len(args)-1]
	if code == codeNotFound && output == "" && slices.Equal(args, shell(script)) { // a shell would have named the missing program
		words, _ := application.SplitWords(script)
		if len(words) == 0 || strings.ContainsAny(script, shellSyntax) {
			return fmt.Errorf(`the command exited with code %d; without /bin/sh, write it as a list: ["PROGRAM", "ARGUMENT"]`, code)
		}
		code, output, err = containers.Run(ctx, id, words)
	}
	if err != nil || code == 0 {
		return err
	}
	failure := fmt.Sprint("the command exited with code ", code)
	if text := strings.TrimSpace(output); text != "" {
		failure += ": " + text
	}
	return errors.New(failure)
}

// describe returns a failure as one line of bounded length. The container may have chosen parts of its text.
func describe(failure error) string {
	if failure == nil {
		return ""
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, fmt.Sprintf("%.*s", maxFailure, failure))
}
