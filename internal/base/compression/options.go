package compression

import (
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// option matches the first option of a text. Its groups are a level, the "e" of "-9e", a number of threads, and a flag.
var option = regexp.MustCompile(`^(?:-(\d{1,2})(e?)|(?:-[Tp] ?|--threads[= ])(\d{1,4})|(-e|--extreme|--rsyncable|--fast|--best))(?: |$)`)

// Parse returns the algorithm for a name with options, such as "zstd -19 -T0". Options come from clients, so none reaches a
// program unchecked. Parse fails with api.BadRequest, or with api.DriverUnavailable if the program is not installed.
func Parse(text string) (Algorithm, error) {
	name, options, _ := strings.Cut(strings.Join(strings.Fields(text), " "), " ")
	i := slices.IndexFunc(algorithms, func(a Algorithm) bool { return slices.Contains(a.names, name) })
	if i < 0 {
		return Algorithm{}, api.Errorf(api.BadRequest, "Unsupported compression algorithm %.80q", name).
			WithHint("choose gzip, zstd, xz, lzma, bzip2, lz4 or none")
	}
	a := algorithms[i]
	for options != "" {
		match := option.FindStringSubmatch(options)
		if match == nil || !a.set(match[1], match[2] != "", match[3], match[4]) {
			unknown, _, _ := strings.Cut(options, " ")
			return a, api.Errorf(api.BadRequest, "The compression %q has no option %.80q", name, unknown).WithHint("%s", a.describeOptions())
		}
		options = options[len(match[0]):]
	}
	if a.rsyncable { // only the programs implement it
		a.open = nil
	}
	if a.open == nil {
		return a, a.program.Check()
	}
	return a, nil
}

// set applies the groups of an option, and reports whether the algorithm has it.
func (a *Algorithm) set(level string, extreme bool, threads, flag string) bool {
	switch {
	case a.best == 0:
		return false
	case level != "":
		a.level, _ = strconv.Atoi(level) // the pattern allows only digits
		a.extreme = a.extreme || extreme
		return a.fastest <= a.level && a.level <= a.best && (!extreme || a.hasExtreme)
	case threads != "":
		a.threads, _ = strconv.Atoi(threads)
		if cpus := runtime.GOMAXPROCS(0); a.threads == 0 || a.threads > cpus {
			a.threads = cpus
		}
		return a.hasThreads
	case flag == "--fast":
		a.level = a.fastest
	case flag == "--best":
		a.level = a.best
	case flag == "--rsyncable":
		a.rsyncable = true
		return a.hasRsyncable
	default:
		a.extreme = true
		return a.hasExtreme
	}
	return true
}

func (a Algorithm) describeOptions() string {
	if a.best == 0 {
		return "specify it without options"
	}
	text := "its options are the levels -" + strconv.Itoa(a.fastest) + " to -" + strconv.Itoa(a.best) + ", --fast, --best"
	if a.hasThreads {
		text += ", -T THREADS"
	}
	if a.hasExtreme {
		text += ", --extreme"
	}
	if a.hasRsyncable {
		text += ", --rsyncable"
	}
	return text
}

// arguments returns those of the algorithm's program.
func (a Algorithm) arguments() []string {
	args := append([]string{"-c", "-" + strconv.Itoa(a.level)}, a.args...)
	if a.threads > 0 && a.program.Name != "gzip" { // which has one thread
		args = append(args, "-T"+strconv.Itoa(a.threads))
	}
	if a.extreme {
		args = append(args, "--extreme")
	}
	if a.rsyncable {
		args = append(args, "--rsyncable")
	}
	return args
}
