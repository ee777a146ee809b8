package info

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
)

func TestMultipleDevicesAreNumbered(t *testing.T) {
	var b bytes.Buffer
	printResources(&b, &api.Resources{
		CPU:    api.ResourcesCPU{Total: 2, Sockets: []api.ResourcesCPUSocket{{Name: "A"}, {Name: "B", Socket: 1, Frequency: 5}}},
		Memory: api.ResourcesMemory{Total: 10, Used: 12, Nodes: []api.ResourcesMemoryNode{{Total: 5}, {NUMANode: 1, Total: 5, HugepagesTotal: 2}}},
		USB:    api.ResourcesDevices{Devices: []api.ResourcesDevice{{Vendor: "V"}, {Product: "P", ProductID: "1"}}},
	})
	want := `Load:
  Processes: 0
  Average: 0.00 0.00 0.00

CPUs:
  Threads: 2
  Socket 0:
    Name: A
  Socket 1:
    Name: B
    Frequency: 5Mhz

Memory:
  NUMA nodes:
    Node 0:
      Free: 5B
      Used: 0B
      Total: 5B
    Node 1:
      Hugepages:
        Free: 2B
        Used: 0B
        Total: 2B
      Free: 5B
      Used: 0B
      Total: 5B
  Free: 0B
  Used: 12B
  Total: 10B

USB devices:
  Device 0:
    NUMA node: 0
    Vendor: V
  Device 1:
    NUMA node: 0
    Product: P (1)
`
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
