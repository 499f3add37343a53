package site

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/proto/roles"
)

const defaultRefresh = 2 * time.Second

var navigation = []struct{ label, path string }{
	{"Overview", ui.OverviewPath},
	{"Jobs", ui.JobsPath},
	{"Nodes", ui.NodesPath},
	{"Reservations", ui.ReservationsPath},
	{"Usage", ui.UsagePath},
	{"Failures", ui.FailuresPath},
}

// frame is what surrounds a page.
type frame struct {
	login page.Login
	peers []Peer
}

func renderDocument(files *assets, title string, body ...g.Node) g.Node {
	return h.Doctype(h.HTML(h.Lang("en"),
		h.Head(
			h.Meta(h.Charset("utf-8")),
			h.Meta(h.Name("viewport"), h.Content("width=device-width, initial-scale=1")),
			h.TitleEl(g.Text(title)),
			h.Link(h.Rel("icon"), h.Href(files.icon.path)),
			h.Link(h.Rel("stylesheet"), h.Href(files.stylesheet.path)),
			h.Script(h.Type("module"), h.Src(files.script.path))),
		h.Body(body...)))
}

func brandMark(files *assets) g.Node {
	return h.Img(h.Src(files.icon.path), h.Alt(""), h.Width("20"), h.Height("20"))
}

// render returns the whole document. The script patches the elements of the page and the links to peers, and shows one of the hidden banners
// when it cannot.
func (f frame) render(files *assets, r *http.Request, response page.Response) g.Node {
	isLive := !response.Static && r.Method == http.MethodGet
	refresh := cmp.Or(response.Refresh, defaultRefresh)
	cluster := cmp.Or(f.login.Cluster, "Muster")
	return renderDocument(files, response.Title+" · "+cluster,
		h.A(h.Class("skip"), h.Href("#main"), g.Text("Skip to content")),
		h.Header(h.Class("top"),
			h.A(h.Class("brand"), h.Href(ui.OverviewPath), brandMark(files), g.Text(cluster)),
			renderNavigation(r.URL.Path),
			h.Form(h.Class("jump"), h.Role("search"), h.Method("get"), h.Action(jumpPath),
				h.Input(h.ID("jump"), h.Type("text"), h.Name("to"), h.AutoComplete("off"), h.Placeholder("Job id or node name"),
					h.Aria("label", "Go to a job id or node name"), h.Aria("keyshortcuts", "/")),
				h.Kbd(h.Aria("hidden", "true"), g.Text("/"))),
			g.If(isLive, h.Button(h.ID("live"), h.Type("button"), h.Class("marked"), h.Title("Pause or resume live updates"), g.Attr("hidden"))),
			f.renderViewer()),
		h.Div(h.Class("banners"), h.Role("status"),
			renderBanner("no-quorum", ui.Bad, "No quorum.", renderAge(),
				g.Text("This controller cannot reach a majority of the controllers, so it can show and change nothing. "), f.renderPeers(r)),
			renderBanner("unreachable", ui.Bad, "This controller does not answer.", renderAge(), f.renderPeers(r)),
			renderBanner("stale", ui.Warning, "This page cannot be updated.", renderAge(), h.Span(h.ID("stale-cause"))),
			renderBanner("logged-out", ui.Warning, "Your login has ended.", renderAge(),
				g.Text("Run "), ui.Code("muster console"), g.Text(" for a new link, or "), ui.Link("/login", "log in again"), g.Text("."))),
		h.Main(h.ID("main"), h.TabIndex("-1"), g.If(isLive, h.Data("live", strconv.FormatInt(refresh.Milliseconds(), 10))), response.Body))
}

func renderNavigation(path string) g.Node {
	var links g.Group
	for _, item := range navigation {
		isCurrent := path == item.path || strings.HasPrefix(path, item.path+"/")
		links = append(links, h.A(h.Href(item.path), g.If(isCurrent, h.Aria("current", "page")), g.Text(item.label)))
	}
	return h.Nav(h.Aria("label", "Main"), links)
}

func (f frame) renderViewer() g.Node {
	viewer := f.login.Viewer
	return h.Form(h.Class("viewer"), h.Method("post"), h.Action("/logout"),
		h.Span(h.ID("viewer"), g.Text(viewer.Name+" "), ui.Muted(roles.Name(viewer.Role))),
		h.Button(h.ID("logout"), h.Type("submit"), g.Text("Log out")))
}

func renderBanner(id string, tone ui.Tone, title string, details ...g.Node) g.Node {
	return h.Div(h.ID(id), g.Attr("hidden"), ui.Notice(tone, h.Strong(g.Text(title+" ")), g.Group(details)))
}

// renderAge leaves the age for the script to fill in. A screen reader does not announce its every change.
func renderAge() g.Node {
	return g.Group{g.Text("The data below is "), h.Span(h.Class("age"), h.Aria("live", "off")), g.Text(" old. ")}
}

// renderPeers links to the same page on the other controllers.
func (f frame) renderPeers(r *http.Request) g.Node {
	if len(f.peers) == 0 {
		return h.Span(h.Class("peers"), g.Text("Trying again."))
	}
	links := g.Group{g.Text("Open this page on another controller:")}
	for _, peer := range f.peers {
		links = append(links, g.Text(" "), ui.Link(strings.TrimSuffix(peer.URL, "/")+r.URL.RequestURI(), peer.Name))
	}
	return h.Span(h.Class("peers"), links)
}
