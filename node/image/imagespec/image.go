package imagespec

import "strings"

// Image is an image that is ready to run.
type Image struct {
	// Root is the root directory. Steps share it, so they must not write to it.
	Root   string `json:"root"`
	Config Config `json:"config"`
	// Bytes is the disk space that the image takes in the cache.
	Bytes int64 `json:"bytes,omitempty"`
}

// Config is what an image says about its processes.
type Config struct {
	// Env has entries of the form NAME=VALUE.
	Env        []string `json:"env,omitempty"`
	Entrypoint []string `json:"entrypoint,omitempty"`
	Cmd        []string `json:"cmd,omitempty"`
	WorkingDir string   `json:"working_dir,omitempty"`
	Mounts     []Mount  `json:"mounts,omitempty"`
	// HasVariables is set if Env and Mounts come from enroot's files, where ${NAME} stands for a variable of the job.
	HasVariables bool `json:"has_variables,omitempty"`
}

// Mount is a line of an image's /etc/fstab: a bind mount of a path of the host, or a tmpfs.
type Mount struct {
	Source   string `json:"source"`
	Target   string `json:"target"`
	Tmpfs    bool   `json:"tmpfs,omitempty"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Optional is set if a missing source is no error.
	Optional bool `json:"optional,omitempty"`
}

// maxExpandedBytes bounds what variables add to a Config. Linux passes no larger environment to a program by default.
const maxExpandedBytes = 2 << 20

// Expand returns a copy in which each ${NAME} has its value from a job's environment.
func (c Config) Expand(environment []string) Config {
	if !c.HasVariables {
		return c
	}
	variables := expander{values: map[string]string{}, remaining: maxExpandedBytes}
	for _, entry := range environment {
		name, value, _ := strings.Cut(entry, "=")
		variables.values[name] = value
	}
	expanded := Config{Entrypoint: c.Entrypoint, Cmd: c.Cmd, WorkingDir: c.WorkingDir}
	for _, entry := range c.Env {
		expanded.Env = append(expanded.Env, variables.expand(entry))
	}
	for _, mount := range c.Mounts {
		mount.Source = variables.expand(mount.Source)
		mount.Target = variables.expand(mount.Target)
		expanded.Mounts = append(expanded.Mounts, mount)
	}
	return expanded
}

type expander struct {
	values    map[string]string
	remaining int
}

// expand replaces only ${NAME}. Unlike os.Expand, it leaves $NAME and ${NAME:-DEFAULT} alone, as enroot does.
func (e *expander) expand(text string) string {
	pieces := strings.Split(text, "${")
	var result strings.Builder
	result.WriteString(pieces[0])
	for _, piece := range pieces[1:] {
		name, rest, closed := strings.Cut(piece, "}")
		value := e.values[name]
		if !closed || !IsVariableName(name) || len(value) > e.remaining {
			result.WriteString("${" + piece)
			continue
		}
		e.remaining -= len(value)
		result.WriteString(value + rest)
	}
	return result.String()
}

// IsVariableName reports whether a shell accepts name as the name of a variable.
func IsVariableName(name string) bool {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"
	return name != "" && strings.Contains(letters, name[:1]) && strings.Trim(name, letters+"0123456789") == ""
}
