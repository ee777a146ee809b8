package raftguard

// MaxRPCsInFlight is the value of raft.NetworkTransportConfig.MaxRPCsInFlight that disables pipelined replication.
const MaxRPCsInFlight = 1
