package hosts

import (
	"testing"

	"incusd/test/internal/servers"
)

func TestRefusalBeneathADiskHasItsCauseAndNextStep(t *testing.T) {
	h := withApplications(t)
	h.sh(`incus image import --alias tiny `+servers.TinyImage(t)+`; incus init tiny c
		incus storage volume create local data; incus storage volume attach local data c /srv/data`, "")
	const cause = "The path is on the disk data, which is not mounted while the instance is stopped"
	h.failsWith("incus file pull c/srv/data/a -", `Error: [^"]*`+cause+`; [^"]* incus storage volume file\s*$`)
	for _, request := range []string{"POST -d '{}'", "GET", "DELETE"} {
		h.failsWith("incus query --verbose -X "+request+" '/1.0/instances/c/files?path=/srv/data/a'",
			"Error: "+cause+"\nReason: conflict\nHint: access data in the pool local")
	}
}
