package savesearch

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"github.com/moby/sys/mountinfo"
)

// maxDescriptors bounds the open files that are looked at in a process.
const maxDescriptors = 1024

// role is what a path is to the job. A higher role replaces a lower one.
type role int

const (
	// label is a plain word, such as the name of a run. Only the last part of its path means anything.
	label role = iota + 1
	mentioned
	input
	workDir
	output
)

var (
	// These match the names of options and variables.
	inputName  = regexp.MustCompile(`(?i)pretrained|name.or.path|teacher|base.model|(^|[^a-z])init|dataset|cache`)
	outputName = regexp.MustCompile(`(?i)(^|[^a-z])(out|save|ckpt|checkpoint|(run|exp|work|root|log).?dir)`)
	// automaticName matches the variables that a shell or srun sets.
	automaticName = regexp.MustCompile(`^(_|(OLD)?PWD|(SLURM|MUSTER|PMIX)_.*)$`)
	// agentFileName matches the variables for the agent's own files. A search beside them would count as a look at the notice file.
	agentFileName = regexp.MustCompile(`^MUSTER_(SAVE_INTERVAL_FILE|OUTPUTS)$`)

	// tool matches programs that move files, and train nothing. A shell is credited with what its children wrote.
	tool = regexp.MustCompile(`^(.{0,2}sh|busybox|s?cp|mv|rsync|tar|unzip|curl|wget|rclone|git.*|tee|sleep|muster.*)$`)
	// client matches programs whose work is done by processes outside the job.
	client     = regexp.MustCompile(`^(docker|nerdctl|ssh|pdsh)$`)
	systemPath = regexp.MustCompile(`^/(dev|proc|sys|usr|etc|s?bin|lib)(/|$)|^/$`)
)

// process is what was read of a process at one moment. Its paths are the node's.
type process struct {
	step   uint32
	isTool bool
	// written counts the bytes of all its write calls.
	written uint64
	// isUncounted is set if its writes are not known, or if it has another process do its work.
	isUncounted bool
	writing     []string
	names       map[string]role
	hints       []string
	// identity changes with the program and its directory. names, hints and mounts are read again only then.
	identity string
	mounts   []*mountinfo.Info
}

func readText(path string) string {
	data, _ := os.ReadFile(path) // The process may have exited.
	return string(data)
}

// readVariables returns nil for a process that has exited.
func readVariables(pid int) []string {
	if text := readText(fmt.Sprintf("/proc/%d/environ", pid)); text != "" {
		return strings.Split(text, "\x00")
	}
	return nil
}

// belongsTo is false for what a job starts through sudo, and for another user's process that has got the id.
func belongsTo(uid uint32, pid int) bool {
	var stat syscall.Stat_t
	return syscall.Stat(fmt.Sprintf("/proc/%d/fd", pid), &stat) == nil && (stat.Uid == uid || os.Geteuid() != 0)
}

// readProcess returns false if the process is gone. p is what was read of it before, if anything. inherited are the variables
// that the job has not set itself.
func readProcess(pid int, p process, host []*mountinfo.Info, inherited []string) (process, bool) {
	proc := fmt.Sprintf("/proc/%d/", pid)
	program, _ := os.Readlink(proc + "exe")
	cwd, err := os.Readlink(proc + "cwd")
	if err != nil {
		return p, false
	}
	if identity := program + "\x00" + cwd; identity != p.identity {
		p.identity, p.isTool = identity, tool.MatchString(filepath.Base(program))
		p.mounts, p.names = parseMounts(readText(proc+"mountinfo")), map[string]role{}
		args, variables := strings.Split(readText(proc+"cmdline"), "\x00"), readVariables(pid)
		for path, r := range findNames(cwd, args[1:], variables) {
			if path = toHost(path, p.mounts, host); path != "" && !systemPath.MatchString(path) {
				p.names[path] = r
			}
		}
		p.hints = nil
		for _, path := range findHints(cwd, variables, inherited) {
			if path = toHost(path, p.mounts, host); path != "" && !systemPath.MatchString(path) {
				p.hints = append(p.hints, path)
			}
		}
	}
	var read uint64
	_, err = fmt.Sscanf(readText(proc+"io"), "rchar: %d\nwchar: %d", &read, &p.written) // Without it, open files still tell.
	p.isUncounted = err != nil || client.MatchString(filepath.Base(program))
	p.writing = nil
	for _, path := range ListWrittenFiles(pid) {
		if path = toHost(path, p.mounts, host); path != "" {
			p.writing = append(p.writing, path)
		}
	}
	return p, true
}

// findNames returns the paths that a process's arguments and variables may stand for.
func findNames(cwd string, args, variables []string) map[string]role {
	names := map[string]role{cwd: workDir}
	add := func(name, value string) {
		r := mentioned
		if inputName.MatchString(name) {
			r = input
		} else if outputName.MatchString(name) {
			r = output
		} else if !strings.Contains(value, "/") {
			r = label
		}
		if value == "" || value[0] == '-' || r == label && !unicode.IsLetter(rune(value[0])) {
			return
		}
		if !filepath.IsAbs(value) {
			value = filepath.Join(cwd, value)
		}
		value = filepath.Clean(value)
		names[value] = max(names[value], r)
	}
	option := ""
	for _, arg := range args {
		if name, value, isPair := strings.Cut(arg, "="); isPair {
			add(name, value)
		} else if strings.HasPrefix(arg, "-") {
			option = arg
			continue
		} else {
			add(option, arg)
		}
		option = ""
	}
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		if isPathName := outputName.MatchString(name) || inputName.MatchString(name); isPathName && !agentFileName.MatchString(name) {
			add(name, value)
		}
	}
	return names
}

// findHints returns the paths in the variables that are not inherited.
func findHints(cwd string, variables, inherited []string) (paths []string) {
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		isOnePath := strings.Contains(value, "/") && !strings.ContainsAny(value, ":\n")
		if !isOnePath || automaticName.MatchString(name) || slices.Contains(inherited, variable) {
			continue
		}
		if !filepath.IsAbs(value) {
			value = filepath.Join(cwd, value)
		}
		paths = append(paths, filepath.Clean(value))
	}
	return paths
}

// ListWrittenFiles returns the files that a process has open for writing, by the paths that it sees.
func ListWrittenFiles(pid int) (paths []string) {
	descriptors := fmt.Sprintf("/proc/%d/fd/", pid)
	dir, err := os.Open(descriptors)
	if err != nil {
		return nil
	}
	defer dir.Close()
	numbers, _ := dir.Readdirnames(maxDescriptors)
	for _, number := range numbers {
		path, _ := os.Readlink(descriptors + number)
		if !filepath.IsAbs(path) || systemPath.MatchString(path) || strings.HasSuffix(path, " (deleted)") {
			continue
		}
		// The link's own mode says how the file was opened, so its file system is not asked.
		if link, err := os.Lstat(descriptors + number); err == nil && link.Mode()&0o200 != 0 {
			paths = append(paths, path)
		}
	}
	return paths
}
