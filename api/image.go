package api

import "time"

// ImagePut is the writable part of an image.
type ImagePut struct {
	AutoUpdate bool              `json:"auto_update" yaml:"auto_update"`
	Properties map[string]string `json:"properties" yaml:"properties"`
	Public     bool              `json:"public" yaml:"public"`
	// ExpiresAt is informational: an expired image is not deleted.
	ExpiresAt time.Time `json:"expires_at" yaml:"expires_at"`
	// Profiles are applied to instances that are created from the image without a list of profiles.
	Profiles []string `json:"profiles" yaml:"profiles"`
}

// Image is an image: GET /1.0/images/FINGERPRINT.
type Image struct {
	ImagePut     `yaml:",inline"`
	Aliases      []ImageAlias `json:"aliases" yaml:"aliases"`
	Architecture string       `json:"architecture" yaml:"architecture"`
	// Cached is true for an image that was downloaded implicitly, to create an instance.
	Cached   bool   `json:"cached" yaml:"cached"`
	Filename string `json:"filename" yaml:"filename"`
	// Fingerprint is the SHA-256 of the files, in hex.
	Fingerprint  string       `json:"fingerprint" yaml:"fingerprint"`
	Size         int64        `json:"size" yaml:"size"`
	UpdateSource *ImageSource `json:"update_source,omitempty" yaml:"update_source,omitempty"`
	Type         string       `json:"type" yaml:"type"`
	CreatedAt    time.Time    `json:"created_at" yaml:"created_at"`
	LastUsedAt   time.Time    `json:"last_used_at" yaml:"last_used_at"`
	UploadedAt   time.Time    `json:"uploaded_at" yaml:"uploaded_at"`
	Project      string       `json:"project" yaml:"project"`
	// Locations are the members that have the files.
	Locations []string `json:"locations,omitempty" yaml:"locations,omitempty"`
}

// ImageAlias is an alias in an image's list of aliases.
type ImageAlias struct {
	Name        string `json:"name" yaml:"name"`
	Description string `json:"description" yaml:"description"`
}

// ImageSource is the source of an image's updates.
type ImageSource struct {
	Alias       string `json:"alias" yaml:"alias"`
	Certificate string `json:"certificate" yaml:"certificate"`
	Protocol    string `json:"protocol" yaml:"protocol"`
	Server      string `json:"server" yaml:"server"`
	ImageType   string `json:"image_type" yaml:"image_type"`
}

// ImageAliasesEntryPut is the writable part of an alias.
type ImageAliasesEntryPut struct {
	Description string `json:"description" yaml:"description"`
	Target      string `json:"target" yaml:"target"`
}

// ImageAliasesEntry is an alias: GET /1.0/images/aliases/NAME.
type ImageAliasesEntry struct {
	ImageAliasesEntryPut `yaml:",inline"`
	Name                 string `json:"name" yaml:"name"`
	Type                 string `json:"type" yaml:"type"`
}

// ImageAliasesPost makes an alias.
type ImageAliasesPost = ImageAliasesEntry

// ImageAliasesEntryPost renames an alias.
type ImageAliasesEntryPost struct {
	Name string `json:"name" yaml:"name"`
}

// ImagesPost creates an image from a remote image, a URL or an instance: POST /1.0/images.
type ImagesPost struct {
	ImagePut `yaml:",inline"`
	Filename string           `json:"filename" yaml:"filename"`
	Source   ImagesPostSource `json:"source" yaml:"source"`
	Aliases  []ImageAlias     `json:"aliases" yaml:"aliases"`
	// Compression and Format are for the image of an instance. The format is unified, which is one file, or split.
	Compression string `json:"compression_algorithm" yaml:"compression_algorithm"`
	Format      string `json:"format" yaml:"format"`
}

// ImagesPostSource is the source of a new image.
type ImagesPostSource struct {
	// Type is image for an image on another server, url for a download from URL, and instance to publish the instance
	// in Name.
	Type string `json:"type" yaml:"type"`
	Name string `json:"name" yaml:"name"`
	Mode string `json:"mode" yaml:"mode"`
	URL  string `json:"url" yaml:"url"`
	// Fingerprint and Alias identify the image; either may hold an alias or a fingerprint prefix.
	Fingerprint string `json:"fingerprint" yaml:"fingerprint"`
	ImageSource `yaml:",inline"`
	// Project is the image's project on a remote Incus server. Secret gives access to a private image.
	Project string `json:"project" yaml:"project"`
	Secret  string `json:"secret" yaml:"secret"`
}

// ImageMetadata is the content of an image's metadata.yaml. Each instance has a copy: GET /1.0/instances/NAME/metadata.
type ImageMetadata struct {
	Architecture string `json:"architecture" yaml:"architecture"`
	// CreationDate and ExpiryDate are in seconds since 1970; 0 if there is none.
	CreationDate int64             `json:"creation_date" yaml:"creation_date"`
	ExpiryDate   int64             `json:"expiry_date" yaml:"expiry_date"`
	Properties   map[string]string `json:"properties" yaml:"properties"`
	// Templates are keyed by the path of the generated file.
	Templates map[string]*ImageMetadataTemplate `json:"templates" yaml:"templates"`
}

// ImageMetadataTemplate says when a file of an instance is written, and from which template.
type ImageMetadataTemplate struct {
	// When lists the triggers: create, copy and rename apply at the next start, and start at every start.
	When []string `json:"when" yaml:"when"`
	// CreateOnly keeps an existing file.
	CreateOnly bool              `json:"create_only" yaml:"create_only"`
	Template   string            `json:"template" yaml:"template"`
	Properties map[string]string `json:"properties" yaml:"properties"`
	// UID, GID and Mode, which is octal, are those of a new file.
	UID  string `json:"uid,omitempty" yaml:"uid,omitempty"`
	GID  string `json:"gid,omitempty" yaml:"gid,omitempty"`
	Mode string `json:"mode,omitempty" yaml:"mode,omitempty"`
}
