package mounts

import (
	"path/filepath"
	"strings"
)

// Entry is a line in the format of fstab(5), which /proc/self/mounts shares.
type Entry struct {
	Point, Type string
	Options     []string
}

var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// Parse returns the entries in their order, and skips comments and incomplete lines. It exists beside github.com/moby/sys/mountinfo,
// because that library cannot read /etc/fstab.
func Parse(text string) []Entry {
	var entries []Entry
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 4 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		point := fields[1]
		if strings.Contains(point, `\`) { // the replacer builds its tables on first use, which sbatch would pay for
			point = unescape.Replace(point)
		}
		entries = append(entries, Entry{Point: filepath.Clean(point), Type: fields[2], Options: strings.Split(fields[3], ",")})
	}
	return entries
}
