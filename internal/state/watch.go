package state

// A topic is a group of records whose changes readers can wait for.
type topic uint8

const (
	topicNone     topic = 0
	topicMembers  topic = 1 << iota // cluster, members, servers and certificates
	topicOther                      // tokens, configuration, warnings and the audit log
	topicEntities                   // pools, networks, volumes, profiles, projects and images
	topicSettings                   // configuration, except for the keys user.*

	allTopics = topicMembers | topicOther | topicEntities | topicSettings
)

// These are the indexes of a view's watches.
const (
	watchAll = iota
	watchMembers
	watchEntities
	watchSettings
	watchCount
)

// watchedTopics has the topics that end each watch.
var watchedTopics = [watchCount]topic{
	watchAll:      allTopics,
	watchMembers:  topicMembers,
	watchEntities: topicMembers | topicEntities,
	watchSettings: topicMembers | topicSettings,
}

// watches has the channels of a view that are closed when a later view differs.
type watches [watchCount]chan struct{}

// renewed returns a copy with a new channel for each watch of the topics.
func (w watches) renewed(topics topic) watches {
	for i, watched := range watchedTopics {
		if watched&topics != 0 {
			w[i] = make(chan struct{})
		}
	}
	return w
}

// end closes the channel of each watch of the topics.
func (w watches) end(topics topic) {
	for i, watched := range watchedTopics {
		if watched&topics != 0 {
			close(w[i])
		}
	}
}

// Watch returns a channel that is closed when an entry or a restore after v has changed any table. It may already be
// closed.
func (v *View) Watch() <-chan struct{} { return v.watches[watchAll] }

// WatchMembers is like Watch, but only for the cluster, its members, servers and certificates.
func (v *View) WatchMembers() <-chan struct{} { return v.watches[watchMembers] }

// WatchEntities is like Watch, but only for entities, profiles, projects and members.
func (v *View) WatchEntities() <-chan struct{} { return v.watches[watchEntities] }

// WatchSettings is like WatchMembers, but also for the cluster's configuration. It ignores the keys user.*, which have no effect.
func (v *View) WatchSettings() <-chan struct{} { return v.watches[watchSettings] }
