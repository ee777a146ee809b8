// Package rollouts has the cluster tests of rolling reboots and upgrades, and of the doctor's prediction for the loss of a member.
package rollouts
