package state

// Types of warnings that the owner of an instance raises and resolves. The leader resolves those that View.WantsRunningOn rejects.
const (
	WarnUnhealthy = "Instance unhealthy"
	WarnRestarts  = "Instance restarted automatically"
)

// WantsRunningOn reports whether an instance should be running on a member.
func (v *View) WantsRunningOn(instance, member string) bool {
	i, ok := v.Instance(instance)
	return ok && i.Running && i.MemberID == member
}
