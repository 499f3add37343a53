package ui

import (
	"maps"
	"net/url"
	"strconv"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// The paths of the pages in the navigation.
const (
	OverviewPath     = "/"
	JobsPath         = "/jobs"
	NodesPath        = "/nodes"
	ReservationsPath = "/reservations"
	UsagePath        = "/usage"
	FailuresPath     = "/failures"
)

// JobURL returns the path of a job's page.
func JobURL(id uint32) string { return JobsPath + "/" + strconv.FormatUint(uint64(id), 10) }

// NodeURL returns the path of a node's page.
func NodeURL(name string) string { return NodesPath + "/" + url.PathEscape(name) }

// Link links a text.
func Link(href, text string) g.Node { return h.A(h.Href(href), g.Text(text)) }

// JobLink links a job's id to its page. Within NameJobs, an element of an array has its name instead.
func JobLink(id uint32) g.Node { return h.A(h.Href(JobURL(id)), jobName(id)) }

// JobLinkOrPrivate is JobLink for answers in which 0 stands for a job that is hidden from the viewer.
func JobLinkOrPrivate(id uint32) g.Node {
	if id == 0 {
		return Muted("(private)")
	}
	return JobLink(id)
}

// NodeLink links a node's name to its page.
func NodeLink(name string) g.Node { return Link(NodeURL(name), name) }

// WithQuery returns path with a copy of query, which may be nil. Changes are pairs of name and value; an empty value removes the name.
func WithQuery(path string, query url.Values, changes ...string) string {
	changed := url.Values{}
	maps.Copy(changed, query)
	for i := 0; i+1 < len(changes); i += 2 {
		name, value := changes[i], changes[i+1]
		if value == "" {
			changed.Del(name)
		} else {
			changed.Set(name, value)
		}
	}
	if len(changed) == 0 {
		return path
	}
	return path + "?" + changed.Encode()
}
