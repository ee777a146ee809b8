package findings

// unknownData reports the volumes and containers that members have, and the database does not.
func (d *diagnosis) unknownData() {
	for _, m := range d.Members {
		d.repeatWarnings(UnknownData, m,
			withStep("", "On "+m.Name+", recover them with incus admin recover, or delete them with incus admin recover discard"))
	}
}
