// Package intent has the cluster tests of the question whether a container should run.
package intent
