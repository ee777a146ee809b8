package firewall

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/nfnetlink"
	"incusd/internal/shared/bounded"
)

// read returns the tables of nftables and of iptables-legacy. The kernel applies both.
func (c *Checker) read(ctx context.Context) ([]*table, error) {
	if current := nfnetlink.Generation(); current == 0 || current != c.generation {
		tables, err := readNftables(ctx)
		if err != nil {
			return nil, err
		}
		c.tables, c.generation = tables, current
	}
	tables := slices.Clone(c.tables)
	for _, family := range []string{"ip", "ip6"} {
		if names, _ := os.ReadFile("/proc/net/" + family + "_tables_names"); len(names) == 0 {
			continue
		}
		legacy, err := readIptables(ctx, family, "legacy")
		if err != nil {
			return nil, err
		}
		tables = append(tables, legacy...)
	}
	return tables, nil
}

// readNftables reads the tables of iptables-nft with iptables itself, because nft omits the options of its extensions.
func readNftables(ctx context.Context) (tables []*table, err error) {
	hasNft := installed("nft")
	if hasNft {
		if tables, err = listEachTable(ctx); err != nil { // a table may have been deleted meanwhile
			tables, err = list(ctx, "ruleset")
		}
		if err != nil {
			return nil, err
		}
	}
	for _, family := range []string{"ip", "ip6"} {
		if hasNft && !slices.ContainsFunc(tables, func(t *table) bool { return t.family == family && t.fitsIptables() }) {
			continue
		}
		// iptables may fail on rules that nft has written. Those have been read above.
		saved, err := readIptables(ctx, family, "nft")
		if errors.Is(err, bounded.ErrTooLong) {
			return nil, err
		}
		for _, s := range saved {
			i := slices.IndexFunc(tables, func(t *table) bool { return t.family == family && t.name == s.name })
			if !hasNft {
				tables = append(tables, s)
			} else if i >= 0 && tables[i].fitsIptables() {
				tables[i] = s
			}
		}
	}
	return tables, ctx.Err()
}

var plainName = regexp.MustCompile(`^[\w.-]+$`)

// listEachTable reads the tables of the families inet, ip and ip6. The whole ruleset also has the filters of each NIC, and
// listing those takes seconds on a host with many.
func listEachTable(ctx context.Context) (tables []*table, err error) {
	replies, err := nfnetlink.Query(unix.NFT_MSG_GETTABLE, unix.NLM_F_DUMP, unix.NFPROTO_UNSPEC)
	if err != nil {
		return nil, err
	}
	names := map[uint8]string{unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6"}
	for _, reply := range replies {
		name := nfnetlink.Text(reply, unix.NFTA_TABLE_NAME)
		if name == "" || names[reply[0]] == "" {
			continue
		}
		if !plainName.MatchString(name) { // nft parses its arguments as a script
			return nil, fmt.Errorf("cannot name the table %q", name)
		}
		listed, err := list(ctx, "table", names[reply[0]], name)
		if err != nil {
			return nil, err
		}
		tables = append(tables, listed...)
	}
	return tables, nil
}

func list(ctx context.Context, what ...string) ([]*table, error) {
	data, err := run(ctx, "nft", append([]string{"--json", "list"}, what...)...)
	if err != nil {
		return nil, err
	}
	return parseNftables(data)
}

// fitsIptables reports whether all base chains are named as iptables names them. It does not show others.
func (t *table) fitsIptables() bool {
	return !slices.ContainsFunc(t.bases, func(c baseChain) bool { return c.name != strings.ToUpper(c.hook) })
}

// readIptables reads the tables of the backend "nft" or "legacy"; none if its programs are not installed.
func readIptables(ctx context.Context, family, backend string) ([]*table, error) {
	generic := family + "tables"
	program := generic + "-" + backend
	if !installed(program + "-save") {
		return nil, nil
	}
	data, err := run(ctx, program+"-save")
	if err != nil {
		return nil, err
	}
	if executable(generic) == executable(program) {
		program = generic
	}
	return parseIptables(string(data), family, program), nil
}

// executable returns the file behind a command, following Debian's alternatives.
func executable(program string) string {
	path, _ := exec.LookPath(program)
	path, _ = filepath.EvalSymlinks(path)
	return path
}

func run(ctx context.Context, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	data, messages, err := bounded.Run(cmd)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %.200s", program, err, strings.Join(strings.Fields(messages), " "))
	}
	return data, nil
}
