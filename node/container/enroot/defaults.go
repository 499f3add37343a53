package enroot

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// offValues are the spellings that turn a setting off in enroot. Every other value turns it on.
var offValues = []string{"n", "no", "N", "No", "NO", "f", "false", "F", "False", "FALSE"}

// WithDefaults returns a copy of options in which the unset switches have their defaults. The job's environment comes first, then
// the agent's, then the site's files. The result is usable also with an error, which names the files that were left out.
func WithDefaults(options *apiv1.Container, jobEnv []string) (*apiv1.Container, error) {
	site, err := readSettings(cmp.Or(os.Getenv("ENROOT_SYSCONF_PATH"), "/etc/enroot"))
	lookUp := func(name string) *bool {
		ofJob, _ := environ.Lookup(jobEnv, name)
		value := cmp.Or(ofJob, os.Getenv(name), site[name])
		if value == "" {
			return nil
		}
		return new(!slices.Contains(offValues, value))
	}
	merged := proto.CloneOf(options)
	merged.Writable = cmp.Or(merged.Writable, lookUp("ENROOT_ROOTFS_WRITABLE"))
	merged.MountHome = cmp.Or(merged.MountHome, lookUp("ENROOT_MOUNT_HOME"))
	merged.RemapRoot = cmp.Or(merged.RemapRoot, lookUp("ENROOT_REMAP_ROOT"))
	return merged, err
}

// readSettings returns the values in enroot.conf and enroot.conf.d/*.conf by name. A later file overrides an earlier one.
func readSettings(dir string) (map[string]string, error) {
	dropIns, _ := filepath.Glob(filepath.Join(dir, "enroot.conf.d", "*.conf")) // The only error is a bad pattern.
	settings := map[string]string{}
	var failures error
	for _, path := range append([]string{filepath.Join(dir, "enroot.conf")}, dropIns...) {
		text, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			failures = errors.Join(failures, fmt.Errorf("read enroot's configuration: %w", err))
		}
		// Within a file, enroot takes the first value.
		for _, line := range slices.Backward(strings.Split(string(text), "\n")) {
			if name, value := parseLine(line); value != "" {
				settings[name] = value
			}
		}
	}
	return settings, failures
}

// parseLine reads "NAME VALUE" or "NAME=VALUE". The value is empty if the line has none, or one that needs a shell.
func parseLine(line string) (name, value string) {
	line, _, _ = strings.Cut(line, "#")
	words := strings.Fields(strings.Replace(line, "=", " ", 1))
	if len(words) < 2 || strings.ContainsAny(line, "$`") {
		return "", ""
	}
	return words[0], strings.Trim(words[1], `"'`)
}
