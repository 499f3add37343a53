package submit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/proto/containerspec"
)

const (
	// maxBaseDepth ends a cycle of base_environment. maxEnvironmentFileBytes ends the reading of an image that was named by mistake.
	maxBaseDepth, maxEnvironmentFileBytes = 10, 1 << 20
)

// environmentFile is an environment definition file (EDF) of the CSCS container engine. The decoder needs any for a value that may
// have several types.
type environmentFile struct {
	Base        any            `toml:"base_environment"`
	Image       string         `toml:"image"`
	Mounts      []string       `toml:"mounts"`
	WorkDir     string         `toml:"workdir"`
	Writable    *bool          `toml:"writable"`
	Entrypoint  *bool          `toml:"entrypoint"`
	Env         map[string]any `toml:"env"`
	Devices     []string       `toml:"devices"`
	Annotations map[string]any `toml:"annotations"`
}

// setEnvironmentFile runs before the other container options, which override or extend what the file says.
func setEnvironmentFile(a argument) error {
	if a.job.caller.Remote || a.job.caller.Getenv == nil {
		return refused("--environment cannot be read through the API; use --container-image, --container-mounts and --container-workdir")
	}
	c := a.job.container()
	c.Writable, c.Entrypoint = new(true), new(false)
	if err := a.job.applyEnvironmentFile(a.text, 0); err != nil {
		return refused("--environment=%s: %v", a.text, err)
	}
	return nil
}

// findEnvironmentFile takes a name without a slash from EDF_PATH or ~/.edf, and else from the working directory.
func (c Caller) findEnvironmentFile(name string) (string, error) {
	if strings.Contains(name, "/") {
		return Absolute(c.Dir, name), nil
	}
	dirs := append(filepath.SplitList(cmp.Or(c.Getenv("EDF_PATH"), c.Getenv("HOME")+"/.edf")), c.Dir)
	for _, dir := range dirs {
		path := filepath.Join(dir, strings.TrimSuffix(name, ".toml")+".toml")
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("there is no %s.toml in %s; give its path, or set EDF_PATH", strings.TrimSuffix(name, ".toml"), strings.Join(dirs, " or "))
}

func readEnvironmentFile(path string) (*environmentFile, error) {
	data, err := smallfile.Read(path, maxEnvironmentFileBytes)
	if errors.Is(err, smallfile.ErrTooLarge) {
		return nil, fmt.Errorf("%s has more than 1 MiB; name a TOML file, or give an image with --container-image", path)
	}
	if err != nil {
		return nil, err
	}
	file := &environmentFile{}
	err = toml.NewDecoder(bytes.NewReader(bytes.TrimPrefix(data, []byte("\ufeff")))).DisallowUnknownFields().Decode(file)
	if unknown, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		line, _ := unknown.Errors[0].Position()
		return nil, fmt.Errorf("%s:%d: unknown key %s; the keys are image, mounts, workdir, writable, entrypoint, env and base_environment",
			path, line, strings.Join(unknown.Errors[0].Key(), "."))
	}
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := syntax.Position()
		return nil, fmt.Errorf("%s:%d: %w", path, line, err)
	}
	return file, err
}

// expandVariables replaces $NAME, ${NAME} and ${NAME:-DEFAULT}. $$ is a dollar sign.
func (c Caller) expandVariables(text string) string {
	return os.Expand(text, func(reference string) string {
		if reference == "$" {
			return "$"
		}
		name, fallback, _ := strings.Cut(reference, ":-")
		return cmp.Or(c.Getenv(name), fallback)
	})
}

func (j *job) applyEnvironmentFile(name string, depth int) error {
	if depth > maxBaseDepth {
		return fmt.Errorf("base_environment is nested more than %d deep at %s; remove the cycle", maxBaseDepth, name)
	}
	path, err := j.caller.findEnvironmentFile(name)
	if err != nil {
		return err
	}
	file, err := readEnvironmentFile(path)
	if err != nil {
		return err
	}
	expand := j.caller.expandVariables
	bases, isList := file.Base.([]any)
	if !isList && file.Base != nil && file.Base != "" {
		bases = []any{file.Base}
	}
	for _, base := range bases {
		if err := j.applyEnvironmentFile(expand(fmt.Sprint(base)), depth+1); err != nil {
			return err
		}
	}
	c := j.container()
	if file.Image != "" {
		if c.Image, err = j.parseImage(expand(file.Image)); err != nil {
			return fmt.Errorf("image: %w", err)
		}
	}
	mounts, err := containerspec.ParseMounts(expand(strings.Join(file.Mounts, ",")), j.caller.Dir)
	if err != nil {
		return err
	}
	c.Mounts = append(c.Mounts, mounts...)
	if dir := expand(file.WorkDir); dir != "" {
		c.WorkDir = Absolute("/", dir)
	}
	c.Writable, c.Entrypoint = cmp.Or(file.Writable, c.Writable), cmp.Or(file.Entrypoint, c.Entrypoint)
	for _, variable := range slices.Sorted(maps.Keys(file.Env)) {
		j.caller.Variables[variable] = expand(fmt.Sprint(file.Env[variable]))
		c.Env = unique(append(c.Env, variable))
	}
	if len(file.Annotations)+len(file.Devices) > 0 {
		j.warn("annotations and devices in %s are ignored: Muster runs no hooks, and a container has the devices of its step", path)
	}
	return nil
}
