package textfmt

import "fmt"

// A number is a count of bytes, or a rate in bytes per second.
type number interface {
	~int | ~int64 | ~uint64 | ~float64
}

// binaryPrefixes has the first letters of the binary units, in ascending order.
const binaryPrefixes = "KMGTPE"

// Size formats a size with binary units, as Incus does: "512B" or "1.50GiB". A negative size is "0B".
func Size[N number](bytes N) string { return scaled(float64(bytes), 1024, binaryPrefixes, "iB") }

// DecimalSize is Size with decimal units, which Incus uses for traffic and progress: "512B" or "12.30MB".
func DecimalSize[N number](bytes N) string { return scaled(float64(bytes), 1000, "kMGTPE", "B") }

func scaled(bytes, unit float64, prefixes, suffix string) string {
	if bytes < unit {
		return fmt.Sprintf("%dB", int(max(bytes, 0)))
	}
	size, i := bytes/unit, 0
	for size >= unit && i < len(prefixes)-1 {
		size, i = size/unit, i+1
	}
	return fmt.Sprintf("%.2f%c%s", size, prefixes[i], suffix)
}

// ImageSize formats a size in MiB, however large it is, as Incus does for images.
func ImageSize(bytes int64) string { return fmt.Sprintf("%.2fMiB", float64(bytes)/(1<<20)) }

// ExactSize formats a size in the largest binary unit that divides it, for a configuration value: "9GiB" or "1536MiB".
func ExactSize(bytes uint64) string {
	for i := len(binaryPrefixes); i > 0; i-- {
		if unit := uint64(1) << (10 * i); bytes >= unit && bytes%unit == 0 {
			return fmt.Sprintf("%d%ciB", bytes/unit, binaryPrefixes[i-1])
		}
	}
	return fmt.Sprintf("%dB", bytes)
}

// TruncatedSize is Size in integer arithmetic, which rounds down, and ends at PiB. The refusals of the cluster state contain
// its text, and a replay of the log must produce the same bytes, so it must never change.
func TruncatedSize(bytes int64) string {
	for i, name := range []string{"PiB", "TiB", "GiB", "MiB", "KiB"} {
		if unit := int64(1) << (50 - 10*i); bytes >= unit {
			return fmt.Sprintf("%d.%02d%s", bytes/unit, bytes%unit*100/unit, name)
		}
	}
	return fmt.Sprintf("%dB", bytes)
}
