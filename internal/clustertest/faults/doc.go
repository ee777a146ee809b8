// Package faults has the cluster tests of members with slow, full or failing disks and networks, and what the doctor reports about them.
package faults
