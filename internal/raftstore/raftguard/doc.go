// Package raftguard has the guards against the faults of hashicorp/raft v1.7.3. Package raftstore calls them; they know
// nothing but the library.
//
// This is the complete list. Each item has the fault, the library's function that has it, its issue if there is one, the guard,
// and the test. A test's subtest "plain" requires the fault of the unguarded library: if it fails after an update, check whether
// the guard has become needless. The tests of raftstore cover the calls of the guards in whole clusters.
//
//   - A leadership transfer can leave a flag set, with which the member never commits again (leadershipTransfer, #696).
//     Guard: raftstore's TransferLeadership replaces that call. TestBlockedTransfersDoNotStopCommits.
//   - VerifyLeader counts non-voters and earlier responses (verifyLeader).
//     Guard: raftstore asks the [Confirmers] instead. TestNonVoterDoesNotConfirmALeader.
//   - A request to campaign has no term, and is obeyed however late it arrives (timeoutNow).
//     Guard: [Member.AdmitTimeoutNow]. TestLateRequestToCampaignStartsNoElection.
//   - A heartbeat changes the term outside the main goroutine (processHeartbeat, #695).
//     Guard: [NoFastPath]. TestHeartbeatDoesNotChangeTheTermOutsideTheMainGoroutine.
//   - A vote takes two writes, and a crash between them repeats an earlier vote (persistVote, #661).
//     Guard: [VoteOrder]. TestHalfWrittenVoteDoesNotRepeatTheEarlierOne.
//   - A member that has missed a promotion refuses the new voter, so that no leader is elected (requestVote, requestPreVote).
//     Guard: [Member.AdmitCandidate]. TestCandidateWhosePromotionWasMissedGetsTheVote.
//   - If only the demoted member gets its demotion before the leader dies, no leader is elected (setNewLogs, runFollower).
//     Guard: [Member.WithholdDemotion]. TestMemberDoesNotGetItsUncommittedDemotion.
//   - A follower rejects the entries after a received snapshot for ever, if its log has another entry at that index (#697) or
//     none (installSnapshot, appendEntries). Guards: [Member.DropSuperseded], [Member.SkipSnapshotted].
//     TestEntriesAfterASnapshotThatContradictsTheLogAreAccepted, TestRepeatedEntriesAfterASnapshotAreAccepted.
//   - A delayed snapshot replaces a newer state, and one whose sender has died blocks the main goroutine (installSnapshot).
//     Guards: [Member.HasEntryOf], [WatchedReader]. TestDelayedSnapshotIsNotInstalled, TestStalledSnapshotDoesNotBlockVotes.
//   - A member's own snapshot can supersede a later one from the leader (takeSnapshot, #248).
//     Guard: [NewestSnapshot]. TestOwnSnapshotDoesNotSupersedeALaterOne.
//   - A deposed leader sends entries or a snapshot of a later term, in its own (replicateTo, sendLatestSnapshot).
//     Guard: [Member.MaySend]. TestDeposedLeaderSendsNoEntryOfALaterTerm.
//   - A follower commits entries that were not compared with the leader's (appendEntries).
//     Guard: [LimitRequest]. TestShortenedRequestDoesNotCommitAFollowersStaleEntries.
//   - Pipelined replication can deadlock (pipelineSend, once pipelineDecode has returned).
//     Guard: [MaxRPCsInFlight]. TestTransportOffersNoPipeline, which has no subtest "plain".
//
// An update must also keep what raftstore relies on beyond the library's documentation: a successful heartbeat renews the lease,
// which cannot be reloaded (timeout.go, congestion.go), and Raft reads from a sent request which entries were replicated.
package raftguard
