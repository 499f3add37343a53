package value

import (
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// SiteOptions writes the values of a site's own options: gpu-mode=alone,project="a b". A flag has the value 1.
func SiteOptions(options *apiv1.TaskOptions) string {
	var items []string
	for _, o := range options.GetSiteOptions() {
		text := notation.Printable(o.Value)
		if strings.ContainsAny(text, ` ,"`) {
			text = strconv.Quote(o.Value)
		}
		items = append(items, o.Name+"="+text)
	}
	return strings.Join(items, ",")
}
