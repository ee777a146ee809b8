package style

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// foreignErrors lists the files and directories that match the errors of another program or of a library.
var foreignErrors = []string{
	"api/detail.go",                               // Incus, and the last release
	"internal/clustertest/",                       // support for tests
	"internal/host/network/dnsmasq_supervisor.go", // dnsmasq
	"internal/host/restic/",                       // restic
	"internal/host/storage/",                      // the tools of the drivers
	"internal/testenv/",                           // support for tests
	"internal/workload/exports/export.go",         // btrfs
	"internal/workload/exports/format/decode.go",  // the YAML parser
	"internal/workload/images/squashfs.go",        // unsquashfs
	"internal/workload/instances/files.go",        // the SFTP client, which reveals the message of a status only in its text
}

// matcher matches the names of the functions of strings and regexp that search a text.
var matcher = regexp.MustCompile(`^(Contains|Index|(Has|Cut)(Prefix|Suffix)|MatchString|FindString\w*)$`)

// isErrorText reports whether an expression has a call of Error, or the field Message.
func isErrorText(e ast.Expr) bool {
	for n := range ast.Preorder(e) {
		if selector, ok := n.(*ast.SelectorExpr); ok && (selector.Sel.Name == "Error" || selector.Sel.Name == "Message") {
			return true
		}
	}
	return false
}

func TestOwnErrorsAreNotRecognizedByTheirText(t *testing.T) {
	inspectSources(t, func(at token.Position, n ast.Node) {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) == 0 || !isErrorText(call.Args[0]) {
			return
		}
		function, ok := call.Fun.(*ast.SelectorExpr)
		isForeign := slices.ContainsFunc(foreignErrors, func(path string) bool { return strings.HasPrefix(at.Filename, path) })
		if ok && matcher.MatchString(function.Sel.Name) && !isForeign {
			t.Errorf("%s: use errors.Is with a reason or an api.Detail instead of the error's text", at)
		}
	})
}
