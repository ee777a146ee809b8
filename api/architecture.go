package api

import "slices"

// architectures has the names that images and distributions use, by the kernel's names.
var architectures = map[string][]string{
	"x86_64":      {"amd64", "generic_64", "x86_64_v1", "x86_64_v2", "x86_64_v3", "x86_64_v4"},
	"i686":        {"i386", "i586", "386", "x86", "generic_32"},
	"aarch64":     {"arm64", "arm64_generic"},
	"armv8l":      {},
	"armv7l":      {"armhf", "armhfp", "armv7", "armv7a_hardfp", "armv7a_hardfp_d16", "armv7a_vfpv3_hardfp"},
	"armv6l":      {"arm", "armel"},
	"ppc":         {"powerpc"},
	"ppc64":       {"powerpc64"},
	"ppc64le":     {"ppc64el"},
	"s390x":       {},
	"mips":        {"mipsel", "mipsle"},
	"mips64":      {"mips64el", "mips64le"},
	"riscv32":     {},
	"riscv64":     {},
	"loongarch64": {"loong64"},
}

// compatible lists the other architectures that a host can run, best first.
var compatible = map[string][]string{
	"x86_64":  {"i686"},
	"aarch64": {"armv8l", "armv7l", "armv6l"},
	"armv8l":  {"armv7l", "armv6l"},
	"armv7l":  {"armv6l"},
	"ppc64":   {"ppc"},
	"mips64":  {"mips"},
}

// RunnableArchitectures returns the kernel's names of the architectures that a host can run, its own first.
func RunnableArchitectures(host string) []string {
	if name, ok := Architecture(host); ok {
		host = name
	}
	return append([]string{host}, compatible[host]...)
}

// Architecture returns the kernel's name of an architecture, such as "x86_64" for "amd64"; false if there is none.
func Architecture(name string) (string, bool) {
	for kernel, others := range architectures {
		if name == kernel || slices.Contains(others, name) {
			return kernel, true
		}
	}
	return "", false
}
