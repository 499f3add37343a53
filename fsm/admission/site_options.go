package admission

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Nothing in this file compares the feature level: no command below level.SiteOptions has these fields.

const maxSiteOptions, maxSiteTextBytes = 64, 1024

var (
	siteOptionName = lazyregexp.New(`^[a-z][a-z0-9-]{1,39}$`)
	// plainInteger leaves out a leading zero, which shells read as octal.
	plainInteger = lazyregexp.New(`^(0|-?[1-9][0-9]{0,17})$`)
)

func isSiteText(text string) bool {
	return len(text) <= maxSiteTextBytes && !strings.ContainsFunc(text, unicode.IsControl)
}

// CheckSiteDeclarations checks Settings.job_options.
func CheckSiteDeclarations(all []*apiv1.SiteOption) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.job_options", sentence, args...)
	}
	if len(all) > maxSiteOptions {
		return bad("there are %d job options; at most %d are possible", len(all), maxSiteOptions)
	}
	for i, o := range all {
		switch {
		case !siteOptionName.MatchString(o.Name):
			return bad("%.60q cannot name a job option; use 2 to 40 lower-case letters, digits and hyphens, and begin with a letter", o.Name)
		case findSiteOption(all[:i], o.Name) != nil:
			return bad("the job option %s is there twice; remove one", o.Name)
		case o.Type < 0 || o.Type > apiv1.SiteOption_TYPE_FLAG:
			return bad("the job option %s has an unknown type; use text, integer or flag", o.Name)
		case o.Help == "" || !isSiteText(o.Help) || !isSiteText(strings.Join(o.Choices, ",")):
			return bad("the job option %s needs one line of help, and takes at most %d bytes of help or of choices", o.Name, maxSiteTextBytes)
		case len(o.Choices) > 0 && o.Type > apiv1.SiteOption_TYPE_TEXT:
			return bad("the job option %s has choices, so its type must be text", o.Name)
		}
	}
	return nil
}

func findSiteOption(all []*apiv1.SiteOption, name string) *apiv1.SiteOption {
	if i := slices.IndexFunc(all, func(o *apiv1.SiteOption) bool { return o.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// CheckSiteOptions checks the values of a new job or step. A job keeps its values when their declarations change.
func CheckSiteOptions(v *state.View, options *apiv1.TaskOptions) *apiv1.ErrorDetail {
	values := options.GetSiteOptions()
	for i, given := range values {
		var complaint string
		switch o := findSiteOption(v.Configuration().GetSettings().GetJobOptions(), given.Name); {
		case o == nil:
			complaint = "this cluster has no such option; `sbatch --help` lists those of the site"
		case slices.ContainsFunc(values[:i], func(other *apiv1.SiteOptionValue) bool { return other.Name == given.Name }):
			complaint = "it is there twice; give it once"
		case !isSiteText(given.Value):
			complaint = fmt.Sprintf("give one line of at most %d bytes", maxSiteTextBytes)
		case o.Type == apiv1.SiteOption_TYPE_FLAG && given.Value != "1":
			complaint = "the value of a flag is 1"
		case o.Type == apiv1.SiteOption_TYPE_INTEGER && !plainInteger.MatchString(given.Value):
			complaint = "give a whole number, such as 12"
		case len(o.Choices) > 0 && !slices.Contains(o.Choices, given.Value):
			complaint = "give one of " + strings.Join(o.Choices, ", ")
		default:
			continue
		}
		return txn.Refuse("OPTION_INVALID", "site_options", "--%.40s=%.60q: %s", given.Name, given.Value, complaint)
	}
	return nil
}
