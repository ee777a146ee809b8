package findings

import "incusd/api"

// unknownData reports the volumes and containers that members have, and the database does not.
func (d *diagnosis) unknownData() {
	for _, m := range d.Members {
		for _, message := range m.UnknownData {
			d.add(api.SeverityWarning, UnknownData, []string{m.Name}, message,
				"On "+m.Name+", recover them with incus admin recover, or delete them with incus admin recover discard")
		}
	}
}
