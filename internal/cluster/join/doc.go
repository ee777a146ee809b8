// Package join brings this server into a cluster.
//
// A join can be interrupted at any step. The cluster then expires or aborts it, and this server's old data stay until the
// cluster counts the server as a member. The command "member.abort" decides, once for all members, whether the server
// is a member. Resume asks the cluster for that decision until it gets it.
//
// Package membership has the other side: the cluster that admits a server.
package join
