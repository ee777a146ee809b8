package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
)

var actionTitles = map[string]string{api.RolloutReboot: "Reboot", api.RolloutUpgrade: "Upgrade"}

func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

// printRolloutPlan prints the members in the order of their turns. Unless complete is set, it shortens long lists of instances.
func printRolloutPlan(w io.Writer, plan *api.RolloutPlan, complete bool) {
	for n, m := range plan.Members {
		quorum, change := "the quorum remains", m.PendingReboot
		if !m.KeepsQuorum {
			quorum = "no quorum without it"
		}
		if plan.Action == api.RolloutUpgrade {
			change = cmp.Or(m.Build, "unknown version") + " to " + plan.Version
		}
		fmt.Fprintf(w, "%d. %s (%s): %s\n", n+1, m.Name, m.Role, joinNonEmpty("; ", change, quorum))
		printInstances(w, "   moves", m.Moves, complete)
		printInstances(w, "   stops", m.Stops, complete)
		printInstances(w, "   unprotected", m.Unprotected, complete)
		if len(m.Hooks) > 0 {
			fmt.Fprintf(w, "   hooks: %s\n", strings.Join(m.Hooks, ", "))
		}
		for _, file := range m.IgnoredFiles {
			fmt.Fprintf(w, "   will not run: %s\n", table.Printable(file))
		}
	}
	printInstances(w, "Already broken, and not awaited", plan.Broken, complete)
	for _, note := range plan.Notes {
		fmt.Fprintln(w, note)
	}
	if len(plan.Members) == 0 {
		fmt.Fprintf(w, "No member needs this %s\n", plan.Action)
	}
}

// maxNames is the length of a shortened list of instances.
const maxNames = 8

// printInstances prints one line for each target or reason among some instances.
func printInstances(w io.Writer, label string, all []api.RolloutInstance, complete bool) {
	var order []string
	names := map[string][]string{}
	for _, i := range all {
		detail := " (" + i.Reason + ")"
		if i.Target != "" {
			detail = " to " + i.Target
		}
		if names[detail] == nil {
			order = append(order, detail)
		}
		names[detail] = append(names[detail], i.String())
	}
	for n, detail := range order {
		list := names[detail]
		if !complete && n == maxNames {
			fmt.Fprintf(w, "%s: and others\n", label)
			return
		}
		if !complete && len(list) > maxNames {
			list = append(list[:maxNames], fmt.Sprintf("and %d more", len(list)-maxNames))
		}
		fmt.Fprintf(w, "%s: %s%s\n", label, strings.Join(list, ", "), detail)
	}
}

// printLosses prints the effect of each member's failure. The members whose failure has none share a line.
func printLosses(w io.Writer, losses []api.MemberLoss) {
	if len(losses) == 0 {
		return
	}
	fmt.Fprintln(w, "If one member fails:")
	var harmless []string
	for _, loss := range losses {
		if loss.KeepsQuorum && len(loss.FailOver)+len(loss.StayDown) == 0 {
			harmless = append(harmless, loss.Member)
			continue
		}
		quorum, room := "the quorum remains", ""
		if !loss.KeepsQuorum {
			quorum = "the quorum is lost"
		}
		if loss.RoomUnknown != "" {
			room = "it is unknown whether the others have room (" + loss.RoomUnknown + ")"
		} else if len(loss.NoRoom) == 0 && len(loss.FailOver)+len(loss.StayDown) > 0 {
			room = "the others have room"
		}
		fmt.Fprintf(w, "  %s: %s\n", loss.Member, joinNonEmpty("; ", quorum, room))
		printInstances(w, "    fails over", loss.FailOver, false)
		var cutOff []api.RolloutInstance
		for _, i := range loss.FailOver {
			if i.Reason != "" {
				i.Target = "" // the line above has it
				cutOff = append(cutOff, i)
			}
		}
		printInstances(w, "    network outage", cutOff, false)
		printInstances(w, "    stays down", loss.StayDown, false)
		printInstances(w, "    no room", loss.NoRoom, false)
	}
	if len(harmless) > 0 {
		fmt.Fprintf(w, "  %s: the quorum remains; no container is affected\n", strings.Join(harmless, ", "))
	}
}

// describeStep names the current step of a rollout.
func describeStep(r *api.Rollout) string {
	if r.Member == "" {
		return "last gate"
	}
	return r.Member + ": " + r.Step
}

func printRollout(a *cli.App, r *api.Rollout) {
	field := func(name, value string) {
		if value != "" {
			fmt.Fprintf(a.Stdout, "%s: %s\n", name, value)
		}
	}
	action := joinNonEmpty(" to ", r.Action, r.Version)
	if r.Scheduled {
		action += " (scheduled)"
	}
	field("Action", action)
	field("Status", r.Status)
	field("Started", a.FormatTime(r.StartedAt))
	field("Ended", a.FormatTime(r.EndedAt))
	if r.Step != "" {
		field("Step", joinNonEmpty(": ", describeStep(r), r.Waiting))
	}
	if r.Held {
		field("Store format", "held")
	}
	field("Backup", r.Backup)
	field("Ignored findings", strings.Join(r.Ignore, ", "))
	field("Reason", r.Reason)
	field("Next", r.Hint)
	if len(r.Members) > 0 {
		fmt.Fprintln(a.Stdout, "Members:")
	}
	for _, m := range r.Members {
		printTurn(a.Stdout, m)
	}
}

func printTurn(w io.Writer, m api.RolloutMember) {
	step := m.Step
	if step == api.RolloutStepDone {
		step += " in " + max(m.EndedAt.Sub(m.StartedAt), 0).Round(time.Second).String()
	}
	fmt.Fprintf(w, "  %s: %s\n", m.Name, joinNonEmpty(": ", step, m.Note))
	for _, hook := range m.Hooks {
		status := "no exit status"
		if hook.ExitStatus != nil {
			status = fmt.Sprintf("exit status %d", *hook.ExitStatus)
		}
		fmt.Fprintf(w, "    hook %s: %s\n", hook.Name, status)
		for line := range strings.Lines(hook.Output) {
			fmt.Fprintf(w, "      %s\n", table.Printable(strings.TrimRight(line, "\r\n")))
		}
	}
}
