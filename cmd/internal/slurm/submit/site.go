package submit

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SiteOptions returns the rows of the options that a cluster declares. The controllers check their values.
func SiteOptions(declared []*apiv1.SiteOption) []option.Option {
	var rows []option.Option
	for _, d := range declared {
		o := option.Option{Long: d.Name, IsSite: true, Help: "(this site's own) " + d.Help, Arity: option.Required, Meta: cmp.Or(strings.Join(d.Choices, "|"), "TEXT")}
		switch d.Type {
		case apiv1.SiteOption_TYPE_INTEGER:
			o.Meta = "N"
		case apiv1.SiteOption_TYPE_FLAG:
			o.Arity, o.Meta, o.Value = option.None, "", "1"
		}
		rows = append(rows, o)
	}
	return rows
}

// DirectiveTable returns the options of #SBATCH lines at a site.
func DirectiveTable(declared []*apiv1.SiteOption) *option.Table {
	table := Sbatch.Table().ForDirectives()
	table.Site = func() ([]option.Option, error) { return SiteOptions(declared), nil }
	return table
}

// SiteFlags returns the options that a cluster declares as flags of a muster command. Their Set methods store into parsed.
func SiteFlags(declared []*apiv1.SiteOption, parsed *option.Set) []*Flag {
	table := &option.Table{Options: SiteOptions(declared)}
	var flags []*Flag
	for _, o := range table.Options {
		flags = append(flags, &Flag{
			Name: o.Long, SlurmName: o.Long, Help: o.Help, Boolean: o.Arity == option.None,
			meta: o.Meta, row: &row{name: o.Long, implied: o.Value}, table: table, parsed: parsed,
		})
	}
	return flags
}

// IsBuiltIn reports whether one of the commands would take a name for an option of its own.
func IsBuiltIn(name string) bool {
	return slices.ContainsFunc([]Command{Sbatch, Srun, Salloc}, func(c Command) bool { return c.Table().Takes(name) })
}

func (j *job) takeSiteOptions() error {
	for _, name := range j.options.Names() {
		if given, _ := j.options.Get(name); given.Option.IsSite {
			text, err := toUTF8(&row{name: name}, given.Text)
			if err != nil {
				return err
			}
			j.TaskOptions.SiteOptions = append(j.TaskOptions.SiteOptions, &apiv1.SiteOptionValue{Name: name, Value: text})
		}
	}
	return nil
}
