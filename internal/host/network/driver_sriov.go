package network

import (
	"os"
	"strings"

	"incusd/api"
)

// sriovDriver requires a parent with virtual functions. NICs cannot attach to it. The check has not been tested on
// SR-IOV hardware.
type sriovDriver struct{ parentDriver }

func (d sriovDriver) checkLinks(m *Manager, n Network, formerName string) error {
	if err := d.parentDriver.checkLinks(m, n, formerName); err != nil {
		return err
	}
	parent := n.Config["parent"]
	total, err := os.ReadFile("/sys/class/net/" + parent + "/device/sriov_totalvfs")
	if err != nil || strings.TrimSpace(string(total)) == "0" {
		return api.Errorf(api.ConfigInvalid, "Parent interface %q has no SR-IOV virtual functions", parent)
	}
	return nil
}
