package daemonconfig

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// ErrInvalid matches the errors of Load, and those of Locate if there is a file. Starting the daemon again would not cure them.
var ErrInvalid = errors.New("invalid configuration")

// invalidError matches ErrInvalid and keeps its own message.
type invalidError struct{ error }

func (e invalidError) Unwrap() []error { return []error{e.error, ErrInvalid} }

// Options connects a daemon's flags with its configuration file.
type Options struct {
	flags *flag.FlagSet
	// path is the value of --config.
	path string
	// inFile has the flags that a file may set.
	inFile map[string]*recorder
	// lines says where the file set a flag.
	lines map[string]int
}

// recorder remembers the text of each value that a flag was given. Not every flag.Value can print itself.
type recorder struct {
	flag.Value
	given []string
}

func (r *recorder) Set(text string) error {
	r.given = append(r.given, text)
	return r.Value.Set(text)
}

// String is safe on the zero value, which package flag makes to find out whether a default is worth printing.
func (r *recorder) String() string {
	if r.Value == nil {
		return ""
	}
	return r.Value.String()
}

func (r *recorder) IsBoolFlag() bool {
	value, ok := r.Value.(interface{ IsBoolFlag() bool })
	return ok && value.IsBoolFlag()
}

func (r *recorder) isList() bool {
	switch r.Value.(type) {
	case *Repeated, *CommaList:
		return true
	}
	return false
}

// Attach adds --config to flags. Call it after the last flag is defined and before they are parsed. The flags named in
// commandLineOnly are not options of the file.
func Attach(flags *flag.FlagSet, commandLineOnly ...string) *Options {
	o := &Options{flags: flags, inFile: map[string]*recorder{}, lines: map[string]int{}}
	flags.VisitAll(func(f *flag.Flag) {
		if slices.Contains(commandLineOnly, f.Name) {
			return
		}
		o.inFile[f.Name] = &recorder{Value: f.Value}
		f.Value = o.inFile[f.Name]
	})
	flags.StringVar(&o.path, "config", "", "read options from this YAML `file`, whose keys are the names of the flags; a flag overrides the file")
	return o
}

// Load sets the flags that the command line left unset from the file of --config, if there is one.
func (o *Options) Load() error {
	if o.path == "" {
		return nil
	}
	entries, err := ReadFile(o.path)
	if err != nil {
		return invalidError{err}
	}
	for _, entry := range entries {
		if err := o.apply(entry); err != nil {
			return invalidError{fmt.Errorf("%s:%d: %w", o.path, entry.Line, err)}
		}
	}
	return nil
}

func (o *Options) apply(entry Entry) error {
	option, known := o.inFile[entry.Name]
	if !known {
		return o.describeUnknown(entry.Name)
	}
	if len(option.given) > 0 {
		return nil
	}
	if len(entry.Values) > 1 && !option.isList() {
		return fmt.Errorf("%s takes one value, not a list", entry.Name)
	}
	values := entry.Values
	if _, ok := option.Value.(*CommaList); ok && len(values) > 0 {
		values = []string{strings.Join(values, ",")}
	}
	for _, value := range values {
		if option.IsBoolFlag() {
			value = normalizeBool(value)
		}
		if err := option.Set(value); err != nil {
			return o.describeBadValue(entry.Name, value, err)
		}
		o.lines[entry.Name] = entry.Line
	}
	return nil
}

// normalizeBool accepts the spellings of YAML 1.1, which Ansible and others write.
func normalizeBool(value string) string {
	switch strings.ToLower(value) {
	case "yes", "y", "on":
		return "true"
	case "no", "n", "off":
		return "false"
	}
	return value
}

func (o *Options) describeBadValue(name, value string, cause error) error {
	if o.inFile[name].IsBoolFlag() {
		return fmt.Errorf("invalid %s %q: use true or false", name, value)
	}
	_, usage := flag.UnquoteUsage(o.flags.Lookup(name))
	return fmt.Errorf("invalid %s %q (%w); expected: %s", name, value, cause, strings.ReplaceAll(usage, "\n", " "))
}

func (o *Options) describeUnknown(name string) error {
	if o.flags.Lookup(name) != nil {
		return fmt.Errorf("%s is accepted only on the command line: remove it from the file", name)
	}
	if similar := o.findSimilar(name); similar != "" {
		return fmt.Errorf("unknown option %q: did you mean %s?", name, similar)
	}
	return fmt.Errorf("unknown option %q: `%s --help` lists the options", name, o.flags.Name())
}

// findSimilar returns the option that differs from name by the fewest edits, at most two; empty if there is none.
func (o *Options) findSimilar(name string) string {
	similar, fewest := "", 3
	o.flags.VisitAll(func(f *flag.Flag) {
		if edits := levenshtein.ComputeDistance(name, f.Name); edits < fewest && o.inFile[f.Name] != nil {
			similar, fewest = f.Name, edits
		}
	})
	return similar
}

var flagInMessage = lazyregexp.New(`--([a-z][a-z0-9-]*)`)

// Locate adds file and line to an error of the daemon's own checks, which name the offending flag as --name. An error
// about a flag that is set nowhere gets the file alone, and one about the command line stays as it is.
func (o *Options) Locate(err error) error {
	if err == nil || o.path == "" || errors.Is(err, flag.ErrHelp) {
		return err
	}
	location := ""
	for _, match := range flagInMessage.FindAllStringSubmatch(err.Error(), -1) {
		if line, fromFile := o.lines[match[1]]; fromFile {
			return invalidError{fmt.Errorf("%s:%d: %w", o.path, line, err)}
		}
		if option := o.inFile[match[1]]; option != nil && len(option.given) == 0 {
			location = o.path + ": "
		}
	}
	return invalidError{fmt.Errorf("%s%w", location, err)}
}
