package state

import "github.com/hashicorp/go-memdb"

// objectKinds has every ObjectKind, in the order of the snapshot.
var objectKinds = []anyObjectKind{ACLs, AddressSets}

// anyObjectKind is an ObjectKind with rows of any type.
type anyObjectKind interface {
	Path() string
	commands() []command
	declaration() (rows anyTable, projectFeature string)
	urlsIn(txn *memdb.Txn, project string) []string
}

func (k *ObjectKind[T]) declaration() (rows anyTable, projectFeature string) {
	return k.table, k.ProjectFeature
}

func (k *ObjectKind[T]) urlsIn(txn *memdb.Txn, project string) (urls []string) {
	for _, row := range k.table.withPrefix(txn, primary, project+separator) {
		urls = append(urls, k.URL(row))
	}
	return urls
}

// ObjectPaths returns the project feature of each ObjectKind, by the path of its collection.
func ObjectPaths() map[string]string {
	paths := map[string]string{}
	for _, k := range objectKinds {
		_, paths[k.Path()] = k.declaration()
	}
	return paths
}

func objectTables() (all []anyTable) {
	for _, k := range objectKinds {
		rows, _ := k.declaration()
		all = append(all, rows)
	}
	return all
}

func objectCommands() (all []command) {
	for _, k := range objectKinds {
		all = append(all, k.commands()...)
	}
	return all
}

// objectURLs returns the URLs of the objects of all kinds in a project.
func objectURLs(txn *memdb.Txn, project string) (urls []string) {
	for _, k := range objectKinds {
		urls = append(urls, k.urlsIn(txn, project)...)
	}
	return urls
}
