package rootfs

import (
	"archive/tar"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// enroot keeps an image's configuration in these files of the image.
const (
	environmentFile = "/etc/environment"
	entrypointFile  = "/etc/rc"
	mountsFile      = "/etc/fstab"

	// maxConfigFileBytes bounds each of them. Real ones have a few kilobytes.
	maxConfigFileBytes = 256 << 10
)

// sifEntrypointFile is the entrypoint of an image that Apptainer built.
const sifEntrypointFile = "/.singularity.d/runscript"

var (
	// workingDirLine is how enroot's /etc/rc enters the image's working directory.
	workingDirLine = lazyregexp.New(`(?m)^cd "(.*)" && unset OLDPWD`)

	escapeDoubleQuoted   = strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`")
	unescapeDoubleQuoted = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\$`, `$`, "\\`", "`")
	unescapeMountField   = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`)
)

// ReadConfig reads the configuration of a root in enroot's format. Each of the files may be missing.
func ReadConfig(dir string) (imagespec.Config, error) {
	environment, err := readConfigFile(dir, environmentFile)
	if err != nil {
		return imagespec.Config{}, err
	}
	mounts, err := readConfigFile(dir, mountsFile)
	if err != nil {
		return imagespec.Config{}, err
	}
	script, err := readConfigFile(dir, entrypointFile)
	if err != nil {
		return imagespec.Config{}, err
	}
	config := imagespec.Config{Env: parseEnvironment(environment), Mounts: parseMounts(mounts), HasVariables: true}
	if script != "" {
		config.Entrypoint = []string{"/bin/sh", entrypointFile}
	} else if _, err := os.Lstat(dir + sifEntrypointFile); err == nil {
		config.Entrypoint = []string{sifEntrypointFile}
	}
	if match := workingDirLine.FindStringSubmatch(script); match != nil {
		config.WorkingDir = unescapeDoubleQuoted.Replace(match[1])
	}
	return config, nil
}

func readConfigFile(dir, name string) (string, error) {
	resolved, err := securejoin.SecureJoin(dir, name)
	if err != nil {
		return "", err
	}
	info, err := os.Lstat(resolved)
	switch {
	case securejoin.IsNotExist(err):
		return "", nil
	case err != nil:
		return "", err
	case !info.Mode().IsRegular():
		return "", nil
	case info.Size() > maxConfigFileBytes:
		return "", fmt.Errorf("the image's %s is larger than %s", name, imagespec.FormatBytes(maxConfigFileBytes))
	}
	content, err := os.ReadFile(resolved)
	return string(content), err
}

func parseEnvironment(text string) []string {
	var environment []string
	for line := range strings.SplitSeq(text, "\n") {
		name, value, ok := strings.Cut(strings.TrimLeft(line, " \t"), "=")
		if !ok || !imagespec.IsVariableName(name) {
			continue
		}
		if isQuoted(value) {
			value = value[1 : len(value)-1]
		}
		environment = append(environment, name+"="+value)
	}
	return environment
}

func isQuoted(value string) bool {
	return len(value) >= 2 && value[0] == value[len(value)-1] && strings.Contains(`"'`, value[:1])
}

// parseMounts keeps bind mounts and tmpfs. It skips the disks in the fstab of an installed system, and the lines by which enroot
// binds a volume of the image onto itself.
func parseMounts(text string) []imagespec.Mount {
	var mounts []imagespec.Mount
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") || strings.HasPrefix(fields[0], "${ENROOT_ROOTFS}") {
			continue
		}
		// enroot lets a line leave out the type, the options or both.
		options := strings.Split(strings.Join(fields[2:], ","), ",")
		mount := imagespec.Mount{
			Source:   unescapeMountField.Replace(fields[0]),
			Target:   unescapeMountField.Replace(fields[1]),
			Tmpfs:    fields[0] == "tmpfs" || slices.Contains(options, "tmpfs"),
			ReadOnly: slices.Contains(options, "ro"),
			Optional: slices.Contains(options, "nofail"),
		}
		isBind := len(fields) == 2 || slices.Contains(options, "bind") || slices.Contains(options, "rbind")
		if isBind || mount.Tmpfs {
			mounts = append(mounts, mount)
		}
	}
	return mounts
}

// WriteConfig stores the configuration of an OCI image in its root, so that a saved container keeps the configuration.
func WriteConfig(dir string, config imagespec.Config, take func(bytes int64) error) error {
	u, err := newUnpacker(dir, take)
	if err != nil {
		return err
	}
	defer u.close()
	files := map[string]string{environmentFile: formatEnvironment(config.Env), entrypointFile: formatScript(config), mountsFile: ""}
	for name, content := range files {
		header := &tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(content)), ModTime: time.Now()}
		if err := u.applyEntry(header, strings.NewReader(content)); err != nil {
			return fmt.Errorf("write the image's %s: %w", name, err)
		}
	}
	return nil
}

func formatEnvironment(environment []string) string {
	var text strings.Builder
	for _, entry := range environment {
		if strings.Contains(entry, "\n") {
			continue // The format has no way to write a line break.
		}
		name, value, _ := strings.Cut(entry, "=")
		if isQuoted(value) {
			value = `"` + value + `"`
		}
		text.WriteString(name + "=" + value + "\n")
	}
	return text.String()
}

func formatScript(config imagespec.Config) string {
	var text strings.Builder
	if config.WorkingDir != "" {
		fmt.Fprintf(&text, "cd%s && unset OLDPWD || exit 1\n", quoteWords(config.WorkingDir))
	}
	fmt.Fprintf(&text, "[ $# -gt 0 ] || set --%s\n", quoteWords(config.Cmd...))
	fmt.Fprintf(&text, "exec%s \"$@\"\n", quoteWords(config.Entrypoint...))
	return text.String()
}

// quoteWords returns each word in double quotes, after a space.
func quoteWords(words ...string) string {
	var text strings.Builder
	for _, word := range words {
		text.WriteString(` "` + escapeDoubleQuoted.Replace(word) + `"`)
	}
	return text.String()
}

// MakeWorkingDir creates an image's working directory, which the image's layers need not contain.
func MakeWorkingDir(dir, workingDir string, take func(bytes int64) error) error {
	u, err := newUnpacker(dir, take)
	if err != nil {
		return err
	}
	defer u.close()
	_, err = u.openParent("/" + workingDir)
	return err
}
