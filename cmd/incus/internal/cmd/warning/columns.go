package warning

import (
	"net/url"
	"path"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// idLength is the length of a warning's ID, which is the first group of its UUID.
const idLength = 8

// terminalColumns returns the default columns on a terminal. Scripts get those of Incus, which lack the object and the message.
func terminalColumns(withState bool) string {
	if withState {
		return "itSsoLclm"
	}
	return "itsoLclm"
}

// objectKinds names the objects of the API's collections.
var objectKinds = map[string]string{
	"instances": "instance", "members": "member", "networks": "network", "storage-pools": "pool", "custom": "volume",
	"certificates": "certificate",
}

// objectOf names the object of a warning, such as "instance web1". It returns "" if the warning has none.
func objectOf(w api.Warning) string {
	showProject := w.Project != "" && w.Project != api.DefaultProject
	if w.EntityURL == "" && showProject {
		return "project " + w.Project
	}
	entity, err := url.Parse(w.EntityURL)
	if err != nil {
		return w.EntityURL
	}
	kind, known := objectKinds[path.Base(path.Dir(entity.Path))]
	if !known {
		return w.EntityURL
	}
	name := path.Base(entity.Path)
	if kind == "certificate" {
		name = name[:min(len(name), 12)] // as in incus config trust list
	}
	if showProject {
		name += " (project " + w.Project + ")"
	}
	return kind + " " + name
}

func warningColumns(a *cli.App) []listing.Column[api.Warning] {
	return []listing.Column[api.Warning]{
		{Key: 'u', Title: "UUID", Cell: func(w api.Warning) string { return w.UUID }},
		{Key: 't', Title: "TYPE", Cell: func(w api.Warning) string { return w.Type }},
		{Key: 'S', Title: "STATE", Cell: func(w api.Warning) string { return strings.ToUpper(w.Status) }},
		{Key: 's', Title: "SEVERITY", Cell: func(w api.Warning) string { return strings.ToUpper(w.Severity) }},
		{Key: 'c', Title: "COUNT", Cell: func(w api.Warning) string { return strconv.Itoa(w.Count) }},
		{Key: 'p', Title: "PROJECT", Cell: func(w api.Warning) string { return w.Project }},
		{Key: 'L', Title: "LOCATION", Cell: func(w api.Warning) string { return w.Location }},
		{Key: 'l', Title: "LAST SEEN", Cell: func(w api.Warning) string { return a.FormatTime(w.LastSeenAt) }},
		{Key: 'f', Title: "FIRST SEEN", Cell: func(w api.Warning) string { return a.FormatTime(w.FirstSeenAt) }},
		{Key: 'i', Title: "ID", Cell: func(w api.Warning) string { return w.UUID[:min(len(w.UUID), idLength)] }},
		{Key: 'o', Title: "OBJECT", Cell: objectOf},
		{Key: 'm', Title: "MESSAGE", Cell: func(w api.Warning) string { return w.LastMessage }},
	}
}
