package hosts

import (
	"slices"
	"strings"
	"testing"
)

const (
	askClustering = "Would you like to use Incus clustering? (yes/no) [default=no]: "
	askAddress    = "What IP address or DNS name should be used to reach this server? [default="
)

func TestDialogueForgivesMistakesOnATerminal(t *testing.T) {
	l := newLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	if screen := bootstrapByHand(one, "").text(); !strings.Contains(screen, "server1 is the first member") || !strings.Contains(screen, "incus cluster add NAME") {
		t.Errorf("the bootstrap ends without its result:\n%s", screen)
	}
	token := one.token("server2")
	var lines []string
	for line := range slices.Chunk([]byte(token), 72) {
		lines = append(lines, "> "+string(line))
	}

	say := two.terminal("admin", "init")
	say.answer(askClustering, "yes")
	say.answer(askAddress, "192.0.2.122")
	say.expect("No interface of this server has the address 192.0.2.122")
	say.answer(askAddress, "")
	say.answer("Are you joining an existing cluster? (yes/no) [default=no]: ", "yes")
	say.answer("Do you have a join token? (yes/no/[token]) [default=no]: ", token[:100])
	say.answer("The token is cut off so far.", "")
	say.expect("it is cut off after 100 characters")
	say.answer("Do you have a join token? (yes/no/[token]) [default=no]: ", "yes")
	say.answer("Please provide join token: ", token[:100])
	say.answer("The token is cut off so far.", strings.Join(lines, "\r\n")+"\r")
	say.expect("Joining as server2, with the address 192.0.2.102:8443.")
	say.answer("All existing data is lost when joining a cluster, continue? (yes/no) [default=no] ", "yes")
	say.answer(`Choose "source" property for storage pool "local": `, "")
	say.answer(`Would you like a YAML "incus admin init" preseed to be printed? (yes/no) [default=no]: `, "")
	say.expect("server2 is a member of the cluster, which has 2 members.")
	if err := say.end(); err != nil {
		t.Fatalf("join: %v\n%s", err, say.text())
	}
	if n := strings.Count(say.text(), "Invalid join token"); n != 1 {
		t.Errorf("%d tokens were refused; one that is pasted again replaces its beginning:\n%s", n, say.text())
	}
	requireJoined(t, one, two)
}
