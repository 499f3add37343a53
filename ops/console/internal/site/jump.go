package site

import (
	"net/url"
	"strings"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

const jumpPath = "/go"

// jump sends the browser to the job or node that was typed into the navigation's box.
func jump(r *page.Request) (page.Response, error) {
	target := strings.TrimSpace(r.Query().Get("to"))
	switch _, _, err := jobreport.ParseName(target); {
	case target == "":
		return page.Redirect(ui.OverviewPath), nil
	case err == nil:
		return page.Redirect(ui.JobsPath + "/" + url.PathEscape(target)), nil
	}
	return page.Redirect(ui.NodeURL(target)), nil
}
