package submit

import (
	"cmp"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
)

// Flag is an option of muster submit or muster run. It implements pflag.Value, without this package depending on pflag.
type Flag struct {
	// Name is the long name. SlurmName is sbatch's name for the option, which may be the same.
	Name, SlurmName string
	// Short is the one-letter name; empty if there is none.
	Short string
	// Help is the description.
	Help string
	// Boolean flags need no value, and accept =true and =false.
	Boolean bool

	meta   string
	row    *row
	table  *option.Table
	parsed *option.Set
}

// Flags returns the flags of a muster command. Their Set methods store into parsed.
func (c Command) Flags(parsed *option.Set) []*Flag {
	table := c.Table()
	var flags []*Flag
	for _, r := range c.rows() {
		shown := r.as(c)
		flag := &Flag{
			Name: shown.name, SlurmName: r.name, Help: shown.help, Boolean: r.arity() == option.None || r.muster.boolean,
			meta: shown.meta, row: r, table: table, parsed: parsed,
		}
		if r.short != 0 {
			flag.Short = string(r.short)
		}
		flags = append(flags, flag)
	}
	return flags
}

// Set stores one occurrence of the flag. Values are checked later, by Job.
func (f *Flag) Set(text string) error {
	if f.Boolean {
		return f.setBoolean(text)
	}
	if text == "" && f.blankMeansUnset() {
		f.unset()
		return nil
	}
	return f.parsed.Add(f.table, f.row.name, text)
}

func (f *Flag) setBoolean(text string) error {
	on, err := strconv.ParseBool(text)
	switch {
	case err != nil && f.row.name == "auto-resume": // It has a third value, which package recovery checks.
		return f.parsed.Add(f.table, f.row.name, text)
	case err != nil:
		return errNotBoolean
	case on:
		return f.parsed.Add(f.table, f.row.name, f.row.implied)
	case f.row.muster.off != "":
		return f.parsed.Add(f.table, f.row.name, f.row.muster.off)
	}
	f.unset()
	return nil
}

// blankMeansUnset reports whether --flag "" is the same as no flag, which lets scripts pass an empty variable.
func (f *Flag) blankMeansUnset() bool {
	isNumber := f.meta == "N" || f.meta == "SECONDS"
	isRecoveryOption := f.row.extension
	preventsDuplicates := f.row.name == "idempotency-key"
	return !isNumber && !isRecoveryOption && !preventsDuplicates && !f.row.optional
}

func (f *Flag) unset() { f.parsed.Drop(cmp.Or(f.row.aliasOf, f.row.name)) }

// String is the default that the help shows; the descriptions state defaults themselves.
func (f *Flag) String() string { return "" }

// Type names the value in the help.
func (f *Flag) Type() string {
	if f.Boolean {
		return "bool"
	}
	return f.meta
}
