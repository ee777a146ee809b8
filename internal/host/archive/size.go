package archive

import "fmt"

// Size writes a number of bytes with decimal units, as the protocol does: 12.30MB.
func Size(n float64) string {
	for _, unit := range []string{"B", "kB", "MB"} {
		if n < 1000 {
			return fmt.Sprintf("%.2f%s", n, unit)
		}
		n /= 1000
	}
	return fmt.Sprintf("%.2fGB", n)
}
