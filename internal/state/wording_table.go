package state

// rewordings maps the released format of a rejection's message or hint to the one that users see. Both have the same verbs
// in the same order.
var rewordings = []struct{ released, current string }{
	{
		"rename or delete one of the two volumes first",
		"rename one of the volumes first: incus storage volume rename POOL VOLUME NEW-NAME --target MEMBER",
	},
	{
		"use an IP address; incus list shows those of the instances",
		"use the name of an instance, or an IP address",
	},
	{
		"to listen on all addresses of a host, use a proxy device",
		"use an address of a member or, on an overlay, an unused address of the members' LAN; only a proxy device listens on all addresses",
	},
	{
		"choose another, or let one be chosen: %s=auto",
		"choose another address, or set %s=auto",
	},
	{
		"choose another interface, or give each network a vlan of its own",
		"choose another interface, or set a different vlan on each network",
	},
	{
		"a storage volume is made in one step",
		"A storage volume cannot be defined per member",
	},
	{
		"say first what is each member's own: the same command with --target MEMBER, once for each member of the cluster",
		"first run the same command with --target MEMBER for each member",
	},
	{
		"say first what is each one's own: the same command with --target %s, and then without",
		"first run the same command with --target for each of them, such as --target %s",
	},
	{
		"join again; every join takes a new ID",
		"join again; every join generates a new ID",
	},
	{
		"The certificate belongs to member %q already",
		"The certificate already belongs to member %q",
	},
	{
		"The joining server knows commands up to version %d, the cluster needs version %d",
		"The joining server supports command version %d, but the cluster requires version %d",
	},
	{
		"detach the volume from one of them, or unset %s",
		"detach the volume from one of them, or unset %s; a copy can omit it with -d DEVICE,type=none, or use another with -d DEVICE,source=VOLUME",
	},
	{
		"shorten what is longest",
		"shorten the longest values",
	},
	{
		"the instance is on member %s, and the volume must be there, too: see incus storage volume list %s",
		"the volume must be on the instance's member, %s. If incus storage volume list %s shows it on another, move it: " +
			"incus storage volume move POOL/VOLUME POOL/VOLUME --target FROM --destination-target TO",
	},
	{
		"The files that the instance had before are not removed yet",
		"The instance's previous root volume has not been deleted yet",
	},
	{
		"see incus warning list --all for those that there are",
		"see incus warning list --all",
	},
	{
		"remove certificates that are not used any more",
		"remove unused certificates",
	},
	{
		"The certificate is the cluster's own: every member has its key, and so has every server that was removed",
		"The cluster certificate cannot be trusted as a client: all current and former members have its key",
	},
	{
		"give the client's own: incus remote get-client-certificate prints it there",
		"specify the client's certificate, as printed by incus remote get-client-certificate on the client",
	},
	{
		"that is %s; choose another address or port",
		"member %s uses it; choose another address or port",
	},
	{
		"Member %q is of incarnation %d, of which this cluster does not know how it ended",
		"Member %q belongs to incarnation %d, whose recovery this cluster has no record of",
	},
	{
		"Member %q is of an incarnation %d that began with another recovery (%.8s) than this cluster's: it may hold changes that this one never had, and cannot follow it",
		"Member %q belongs to incarnation %d of a different recovery (%.8s): its log may have diverged, so it cannot rejoin automatically",
	},
	{
		"Member %q had a vote when the cluster was recovered on %s at %s: it may hold changes that the cluster lost, and cannot follow it",
		"Member %q was a voter when the cluster was recovered on %s at %s: it may hold changes that the cluster lost, so it cannot rejoin automatically",
	},
	{
		"the %s %q is still being deleted on %s; try again when that has ended: a member that is away does it when it is back, or is removed",
		"the %s %q is still being deleted on %s; an offline member must come back online or be removed first",
	},
	{
		"incus project show %s lists what is in it",
		"incus project show %s lists its contents",
	},
	{
		"there is no storage pool %q: incus storage list shows those that are there",
		"storage pool %q does not exist; see incus storage list",
	},
	{
		"incus cluster group list shows those that are there",
		"see incus cluster group list",
	},
	{
		"Too many attempts at the cluster's password %s; try again in %s",
		"Too many cluster password attempts %s; try again in %s",
	},
	{
		"change that first, or allow it with %s",
		"fix the conflict first, or allow it with %s",
	},
	{
		"The project %q has no images of its own",
		"Project %q has features.images disabled",
	},
	{
		"The project %q has no profiles of its own",
		"Project %q has features.profiles disabled",
	},
	{
		"The project %q has no %ss of its own",
		"Project %q does not have its own %ss",
	},
	{
		"%s was switched off meanwhile; the same command again makes it in project %q",
		"%s was disabled concurrently; repeat the command to create it in project %q",
	},
	{
		"the profiles of project %q would not keep to the restrictions: set features.profiles=true",
		"the restrictions would not apply to the profiles of project %q; set features.profiles=true",
	},
	{
		"%q is too low: the %s in project %q have %s together",
		"%q is too low: the %s in project %q use %s in total",
	},
	{
		"%s of %s are being deleted, which ends when the members that have them are back",
		"%s of %s are being deleted, which completes when their members are online",
	},
	{
		"incus project info %s shows what is used; remove or shrink something, or let an administrator raise the limit",
		"incus project info %s shows the usage; reduce it, or ask an administrator to raise the limit",
	},
	{
		"put it into another group first: incus cluster group add %s GROUP",
		"add it to another group first: incus cluster group add %s GROUP",
	},
	{
		"put the member into another group first: incus cluster group add MEMBER GROUP",
		"add the member to another group first: incus cluster group add MEMBER GROUP",
	},
	{
		"take its members out first: incus cluster group remove MEMBER %s",
		"remove its members first: incus cluster group remove MEMBER %s",
	},
	{
		"every cluster has it: new members are put in it",
		"new members are added to this group",
	},
	{
		"%s names it in %s; take it out there first",
		"%s references it in %s; remove that reference first",
	},
	{
		"auto goes with instances.vm.cpu.x86_64.baseline=kvm64 alone; give a list of flags, or set that",
		"auto requires instances.vm.cpu.x86_64.baseline=kvm64; set that, or list the flags",
	},
	{
		"%s of project %q names the groups of members that it may use",
		"%s of project %q lists the allowed cluster groups",
	},
	{
		"Another project has the profile, and would break its rules",
		"The change would violate the limits or restrictions of another project that uses the profile",
	},
	{
		"the instances would have %s together; incus project info %s shows what they have",
		"the instances would use %s in total; incus project info %s shows the current usage",
	},
	{
		"the project limits the sum, so each instance needs a limit of its own, such as %s=%s",
		"the project limits the total, so each instance needs its own limit, such as %s=%s",
	},
	{
		"the project limits the sum, and %s cannot be added up: use a number, such as %s",
		"the project limits the total, and %s cannot be summed; use an absolute value, such as %s",
	},
	{
		"%s is %d; delete one, or let an administrator raise the limit",
		"%s is %d; ask an administrator to raise the limit, or delete an instance that is not needed",
	},
	{
		"choose another name, or end that join: incus cluster revoke-token %s",
		"choose another name, or abort that join: incus cluster revoke-token %s",
	},
	{
		"roles that can be given are %s",
		"the assignable roles are %s",
	},
	{
		"one member at least has to vote: take the role from another first",
		"at least one member must be a voter; remove the role from another member first",
	},
	{
		"there is no group %q; see incus cluster group list, or make it: incus cluster group create %s",
		"group %q does not exist; see incus cluster group list, or create it: incus cluster group create %s",
	},
	{
		"Member %q is offline: it cannot hand over what it has",
		"Member %q is offline, and cannot hand over its roles and data",
	},
	{
		"start it, or remove it as it is: incus cluster remove %s --force",
		"start it, or force its removal: incus cluster remove %s --force",
	},
	{
		"remove those that are shut out first: incus cluster remove --force %s",
		"remove the fenced members first: incus cluster remove --force %s",
	},
	{
		"stop that server for good and wait until incus cluster list shows it as offline, or remove it: incus cluster remove %s",
		"stop that server and wait until incus cluster list shows it as offline, or remove it: incus cluster remove %s",
	},
	{
		"The cluster's certificate was replaced meanwhile",
		"The cluster certificate was replaced concurrently",
	},
	{
		"The certificate is a member's or a client's own: with its key every member could pass for that one",
		"The certificate belongs to a member or a client, which every member could impersonate with its key",
	},
	{
		"make a key pair that nobody uses yet",
		"generate a new key pair",
	},
	{
		"The join tokens have changed meanwhile",
		"The join tokens were changed concurrently",
	},
	{
		"The certificate of member %q was replaced meanwhile",
		"The certificate of member %q was replaced concurrently",
	},
	{
		"The change was decided before the last member was upgraded, and the answer is not known any more",
		"The request completed before the last member was upgraded, and its result is no longer stored",
	},
	{
		"unset or shorten keys that take much: incus config show",
		"unset or shorten large values; see incus config show",
	},
	{
		"The object is gone",
		"The object no longer exists",
	},
	{
		"choose another name than %q, which %s names already",
		"choose a name other than %q, which %s already references",
	},
	{
		"another member has a volume %q, too, and the profile %q means both: remove the disk from it first",
		"another member also has a volume %q, and profile %q references both; remove the disk from the profile first",
	},
	{
		"the project %q has a volume %q, too, and the profile %q means both: remove the disk from it first",
		"project %q also has a volume %q, and profile %q references both; remove the disk from the profile first",
	},
	{
		"a profile of the project %q names it, and may mean other volumes, too: remove the disk from it first",
		"a profile of project %q references it, and possibly other volumes of that name; remove the disk from the profile first",
	},
	{
		"incus profile show %s lists the instances that have it, as far as you may see them",
		"incus profile show %s lists the instances that use it, in the projects that you can access",
	},
	{
		"instances have it: %s",
		"it is used by %s; take it from each: incus profile remove INSTANCE PROFILE",
	},
	{
		"choose another name, or delete that one first: incus delete %s",
		"choose another name, or rename that instance: incus rename %s NEW-NAME",
	},
	{
		"choose another name, or delete that snapshot first",
		"choose another name, or rename that snapshot first",
	},
	{
		"delete unused instances, since stopped ones keep their addresses, or enlarge %s",
		"detach unused instances, since stopped ones keep their addresses, or enlarge %s",
	},
	{
		"try again when it is made",
		"try again when it has been created",
	},
	{
		"Another change of the %s %q is being carried out",
		"Another change to the %s %q is in progress",
	},
	{
		"Cannot update %s global config when not in created state: %s has yet to make it",
		"Cannot update %s global config when not in created state: %s has not created it yet",
	},
	{
		"it could not so far: %s; mend that and create it once more",
		"its creation failed: %s; fix the cause and create it again",
	},
	{
		"the leader's clock says year %d; set it, for example with NTP",
		"The leader's clock is set to the year %d; correct it, for example with NTP",
	},
	{
		"delete those that are not needed: %s",
		"delete unused ones: %s",
	},
}
