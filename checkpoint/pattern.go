package checkpoint

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DeclaredAbove returns the deepest directory that the job declared above a path, with its pattern filled in; "" if there is none. What only
// a node can fill in, such as its own name, matches any name.
func DeclaredAbove(job *apiv1.Job, p string) string {
	directory, _ := declaredAbove(job, p)
	return directory
}

// IsPrivate reports whether a path lies below a declared directory whose pattern has the job's id or the element's index.
func IsPrivate(job *apiv1.Job, p string) bool {
	_, private := declaredAbove(job, p)
	return private
}

// declaredAbove also reports whether the directory is private: its pattern has the job's id or the element's index.
func declaredAbove(job *apiv1.Job, p string) (directory string, private bool) {
	for _, pattern := range job.GetSpec().GetCheckpoint().GetDirectories() {
		filled, isPrivate := fillPattern(job, pattern)
		if !path.IsAbs(filled) {
			filled = path.Join(job.GetSpec().GetWorkDir(), filled)
		}
		if above := matchDirectory(path.Clean(filled), p); len(above) > len(directory) {
			directory, private = above, isPrivate
		}
	}
	return directory, private
}

// anyName stands for what is not known of a pattern. No path contains it.
const anyName = "\x00"

// maxPadding is the most digits that a pattern pads a number to.
const maxPadding = 10

// fillPattern fills in a filename pattern. Apply calls it for every job of a user that has a ledger, so it uses no regular expression.
func fillPattern(job *apiv1.Job, pattern string) (filled string, private bool) {
	if strings.Contains(pattern, `\`) { // a backslash turns all replacements off
		return strings.ReplaceAll(pattern, `\`, ""), false
	}
	for {
		before, field, found := strings.Cut(pattern, "%")
		rest := strings.TrimLeft(field, "0123456789")
		if !found || rest == "" {
			return filled + pattern, private
		}
		width := 0
		if padding := field[:len(field)-len(rest)]; padding != "" {
			width, _ = strconv.Atoi(padding)
		}
		text, isPrivate := fillField(job, rest[0], min(width, maxPadding))
		filled, private, pattern = filled+before+text, private || isPrivate, rest[1:]
	}
}

func fillField(job *apiv1.Job, field byte, width int) (text string, private bool) {
	number := func(n uint32) string {
		text := strconv.FormatUint(uint64(n), 10)
		return strings.Repeat("0", max(0, width-len(text))) + text
	}
	switch field {
	case '%':
		return "%", false
	case 'u':
		return job.GetOwner().GetUser(), false
	case 'x':
		return job.GetSpec().GetName(), false
	case 'j':
		return number(job.GetId()), true
	case 'A':
		return number(cmp.Or(job.GetStatus().GetArrayJobId(), job.GetId())), !isElement(job)
	case 'a':
		if index, ok := arrayIndex(job); ok {
			return number(index), true
		}
	case 'J':
		return number(job.GetId()) + "." + anyName, true
	}
	return anyName, false
}

// matchDirectory returns the directory above p that a filled pattern matches; "" if none does.
func matchDirectory(filled, p string) string {
	if !strings.Contains(filled, anyName) {
		if p != filled && Within(p, filled) {
			return filled
		}
		return ""
	}
	wanted, names := strings.Split(filled, "/"), strings.Split(p, "/")
	if len(names) <= len(wanted) {
		return ""
	}
	for i, name := range wanted {
		prefix, _, isOpen := strings.Cut(name, anyName)
		suffix := name[strings.LastIndex(name, anyName)+1:]
		fits := isOpen && strings.HasPrefix(names[i], prefix) && strings.HasSuffix(names[i], suffix)
		if !fits && name != names[i] {
			return ""
		}
	}
	return strings.Join(names[:len(wanted)], "/")
}
