package api

import "net/url"

// DefaultProject is the project that always exists. DefaultProfile is the profile that always exists in each project.
const (
	DefaultProject = "default"
	DefaultProfile = "default"
)

// InProject adds the project to the URL of an object, unless it is the default one.
func InProject(path, project string) string {
	if project == "" || project == DefaultProject {
		return path
	}
	return path + "?project=" + url.QueryEscape(project)
}

// ProjectFlag returns the end of a command line in a hint: " --project NAME", or "" for the default project. Without it, the
// command could act on a namesake.
func ProjectFlag(project string) string {
	if project == "" || project == DefaultProject {
		return ""
	}
	return " --project " + project
}

// ProjectPut is the writable part of a project.
type ProjectPut struct {
	Config      ConfigMap `json:"config" yaml:"config"`
	Description string    `json:"description" yaml:"description"`
}

// ProjectsPost is the request for a new project.
type ProjectsPost struct {
	ProjectPut `yaml:",inline"`
	Name       string `json:"name" yaml:"name"`
}

// ProjectPost renames a project.
type ProjectPost struct {
	Name string `json:"name" yaml:"name"`
}

// Project is a project.
type Project struct {
	ProjectPut `yaml:",inline"`
	Name       string   `json:"name" yaml:"name"`
	UsedBy     []string `json:"used_by" yaml:"used_by"`
}

// ProjectState is a project's resource usage and limits.
type ProjectState struct {
	Resources map[string]ProjectStateResource `json:"resources" yaml:"resources"`
}

// ProjectStateResource has capitalised names in JSON, as the protocol has them. A limit of -1 means no limit.
type ProjectStateResource struct {
	Limit int64
	Usage int64
}

// ProfilePut is the writable part of a profile.
type ProfilePut struct {
	Config      ConfigMap            `json:"config" yaml:"config"`
	Description string               `json:"description" yaml:"description"`
	Devices     map[string]ConfigMap `json:"devices" yaml:"devices"`
}

// ProfilesPost is the request for a new profile.
type ProfilesPost struct {
	ProfilePut `yaml:",inline"`
	Name       string `json:"name" yaml:"name"`
}

// ProfilePost renames a profile.
type ProfilePost struct {
	Name string `json:"name" yaml:"name"`
}

// Profile is a profile of a project.
type Profile struct {
	ProfilePut `yaml:",inline"`
	Name       string   `json:"name" yaml:"name"`
	UsedBy     []string `json:"used_by" yaml:"used_by"`
	Project    string   `json:"project" yaml:"project"`
}
