// Package sample has a test for each outcome that the report distinguishes.
package sample

import (
	"os"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"incusd/internal/testenv/ownnet"
)

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	m.Run()
}

func TestSkipSubtest(t *testing.T) {
	t.Run("sub", func(t *testing.T) {
		t.Log("noise")
		t.Skip("reason on\ntwo lines")
	})
}

func TestSkipScript(t *testing.T) { testscript.Run(t, testscript.Params{Dir: "."}) }

func TestSkipSilently(t *testing.T) { t.SkipNow() }

func TestPass(t *testing.T) { t.Log("noise") }

func TestStderr(t *testing.T) { os.Stderr.WriteString("text on stderr\n") }

func TestFail(t *testing.T) { t.Error("wrong result") }

func TestCrash(t *testing.T) {
	go panic("in a goroutine")
	<-t.Context().Done()
}
