package api

import (
	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/workload/entities"
)

// Incus has objects that this daemon does not have yet. Clients ask for them all the same: whoever shows a network asks for
// its peers. "not found" would look as if the network was not there, so the list of such objects is empty, none of them
// is found, and what would make one is refused with another way to get there.

// An absence is one kind of these objects.
type absence struct {
	// list is the path of their list. What is below it is about one of them.
	list string
	// in finds the object that the list belongs to, which must be there.
	in func(*Server, *call) (*raftstore.View, error)
	// one is what Incus calls one of them when it is not found.
	one string
	// refusal says that none can be created, and hint what to do instead.
	refusal, hint string
}

// absences is every list of Incus 7.3 that is always empty here.
var absences = []absence{
	{"/1.0/network-integrations", inProject, "Network integration",
		"Network integrations are not supported", "they connect OVN networks, which are not supported either; use a bridge"},
	{"/1.0/network-zones", inProject, "Network zone",
		"Network zones are not supported", "a bridge resolves the names of its instances: incus network set NETWORK dns.domain=DOMAIN"},
	{"/1.0/networks/{name}/load-balancers", inNetwork, "Network load balancer",
		"Network load balancers are not supported", "run a load balancer in an instance"},
	{"/1.0/networks/{name}/peers", inNetwork, "Network peer",
		"Network peers are not supported", "bridges on the same host reach each other without peering"},
	{"/1.0/storage-pools/{name}/buckets", inPool, "Storage bucket",
		"Storage buckets are not supported", "run an object storage server in an instance, with a storage volume for its data"},
	{"/1.0/storage-pools/{name}/volumes/{type}/{volume}/bitmaps", inVolume, "Storage volume bitmap",
		"Storage volume bitmaps are not supported", "they apply only to virtual machine disks"},
}

// absentCalls are the single calls of Incus 7.3 that are refused here.
var absentCalls = []struct {
	method, path  string
	in            func(*Server, *call) (*raftstore.View, error)
	refusal, hint string
}{
	{"GET", "/1.0/storage-pools/{name}/volumes/{type}/{volume}/nbd", inVolume, forMachines, throughVolumeFiles},
	{"POST", "/1.0/storage-pools/{name}/volumes/{type}/{volume}/nbd", inVolume, forMachines, throughVolumeFiles},
	{"GET", "/1.0/instances/{name}/nbd", inInstance, forMachines, throughFiles},
	{"POST", "/1.0/instances/{name}/bitmaps", inInstance, forMachines, throughFiles},
	{"GET", "/1.0/instances/{name}/nvram", inInstance, "NVRAM operations are only supported for virtual machines", "containers have no NVRAM"},
	{"PATCH", "/1.0/instances/{name}/nvram", inInstance, "NVRAM operations are only supported for virtual machines", "containers have no NVRAM"},
	{"GET", "/1.0/instances/{name}/debug/memory", inInstance, "Memory dumps are only supported for virtual machines", "to see a container's memory usage: incus info NAME"},
	{"POST", "/1.0/instances/{name}/debug/repair", inInstance, "Repair operations are not supported for containers", "check the console log: incus console NAME --show-log"},
	{"POST", "/1.0/images/{fingerprint}/export", inProject, "Pushing images to another server is not supported", "let that server pull the image: incus image copy --mode pull"},
}

const (
	forMachines        = "Block-level disk access is only supported for virtual machines"
	throughFiles       = "download the container's files: incus file pull -r NAME/PATH ."
	throughVolumeFiles = "download the volume's files: incus storage volume file pull -r POOL VOLUME/ ."
)

// absentRoutes returns the routes for what is not here yet.
func absentRoutes() []Route {
	var all []Route
	for _, a := range absences {
		all = append(all, Route{"GET", a.list, trusted, anyMember, a.get}, Route{"POST", a.list, trusted, anyMember, refused(a.in, a.refusal, a.hint)})
		for _, method := range []string{"GET", "PUT", "PATCH", "POST", "DELETE"} {
			all = append(all, Route{method, a.list + "/{below:.+}", trusted, anyMember, a.missing})
		}
	}
	for _, a := range absentCalls {
		all = append(all, Route{a.method, a.path, trusted, anyMember, refused(a.in, a.refusal, a.hint)})
	}
	return all
}

// get answers with an empty list.
func (a absence) get(s *Server, c *call) (reply, error) {
	view, err := a.in(s, c)
	if err != nil {
		return reply{}, err
	}
	return listedItems(c, view, []struct{}{}, func(struct{}) string { return "" })
}

// missing answers a call about one of the objects, or about what belongs to it.
func (a absence) missing(s *Server, c *call) (reply, error) {
	view, err := a.in(s, c)
	if err != nil {
		return reply{}, err
	}
	return reply{}, unlessStale(view, api.Errorf(api.NotFound, "%s not found", a.one))
}

// refused answers what this daemon cannot do yet.
func refused(in func(*Server, *call) (*raftstore.View, error), refusal, hint string) handler {
	return func(s *Server, c *call) (reply, error) {
		if _, err := in(s, c); err != nil {
			return reply{}, err
		}
		return reply{}, api.Errorf(api.NotImplemented, "%s", refusal).WithHint("%s", hint)
	}
}

func inProject(s *Server, c *call) (*raftstore.View, error) {
	view, _, err := s.scoped(c)
	return view, err
}

func inNetwork(s *Server, c *call) (*raftstore.View, error) {
	view, scope, err := s.scoped(c)
	if err == nil {
		_, err = c.network(view, scope.name, "")
	}
	return view, err
}

func inPool(s *Server, c *call) (*raftstore.View, error) {
	view, _, err := s.scoped(c)
	if err != nil {
		return view, err
	}
	if _, err = entities.Pool(view, c.name("name"), ""); err == nil && !c.seesPool(view, c.name("name")) {
		err = api.Errorf(api.NotFound, "Storage pool not found")
	}
	return view, err
}

func inVolume(s *Server, c *call) (*raftstore.View, error) {
	if c.name("type") == api.VolumeContainer {
		view, _, err := s.findByRootVolume(c)
		return view, err
	}
	if err := customOnly(c); err != nil {
		return nil, err
	}
	view, scope, err := s.scoped(c)
	if err == nil {
		_, err = entities.VolumeRow(view, s.volumeAt(c, view, scope.name))
	}
	return view, err
}

func inInstance(s *Server, c *call) (*raftstore.View, error) {
	view, _, err := s.findInstance(c)
	return view, err
}
