#!/bin/sh
# Runs tests and records the input of every state.Store, including those of the daemons that the tests build.
# Each store gets one file in DIRECTORY. The recorder is compiled in with an overlay, so the sources stay unchanged.
#
# Usage, from the repository's root: test/replay/record.sh DIRECTORY GO-TEST-ARGUMENTS...
set -eu

mkdir -p "$1"
directory=$(realpath "$1")
shift
state=$PWD/internal/state
overlay=$(mktemp -d)
trap 'rm -rf "$overlay"' EXIT

methods='^func \(s \*Store\) (Apply|SetServers|Restore)\('
sed "s|@DIR@|$directory|" test/replay/testdata/recorder.go.txt >"$overlay/recorder.go"
{
	printf '{"Replace": {'
	grep -lE "$methods" "$state"/*.go | while read -r file; do
		copy=$overlay/$(basename "$file")
		sed -E "s/$methods/func (s *Store) unrecorded\\1(/" "$file" >"$copy"
		printf '"%s": "%s", ' "$file" "$copy"
	done
	printf '"%s": "%s"}}\n' "$state/recorder.go" "$overlay/recorder.go"
} >"$overlay/overlay.json"

GOFLAGS="${GOFLAGS:-} -overlay=$overlay/overlay.json" go test -count=1 -vet=off "$@"
