package joblist

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

const (
	pageRows = 50
	// maxPage keeps the offset within 32 bits.
	maxPage = 10_000_000

	statePrefix        = "JOB_STATE_"
	reasonPrefix       = "WAIT_REASON_"
	interventionPrefix = "KIND_"

	pending     = apiv1.JobState_JOB_STATE_PENDING
	configuring = apiv1.JobState_JOB_STATE_CONFIGURING
	running     = apiv1.JobState_JOB_STATE_RUNNING
)

var (
	// formParams are the fields of the filter form.
	formParams = []string{"name", "user", "account", "partition", "node", "reservation", "reason", "needs", "since", "until"}
	// carriedParams keep their values when the form is sent.
	carriedParams = []string{"state", "mine", "array", "sort"}
	// positionParams are dropped by every change of filter or order.
	positionParams = []string{"page", "before"}
)

// tab is a value of the parameter state.
type tab struct {
	name string
	// states is empty for all states.
	states      []apiv1.JobState
	defaultSort string
}

var tabs = []tab{
	{"active", []apiv1.JobState{pending, configuring, running}, "-id"},
	{"pending", []apiv1.JobState{pending}, "-priority"},
	{"running", []apiv1.JobState{configuring, running}, "-id"},
	{"failed", []apiv1.JobState{
		apiv1.JobState_JOB_STATE_FAILED, apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.JobState_JOB_STATE_NODE_FAIL,
		apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, apiv1.JobState_JOB_STATE_DEADLINE, apiv1.JobState_JOB_STATE_BOOT_FAIL,
	}, "-end"},
	{"all", nil, "-id"},
}

func (t tab) includes(state apiv1.JobState) bool {
	return len(t.states) == 0 || slices.Contains(t.states, state)
}

func (t tab) hasFinishedJobs() bool {
	return len(t.states) == 0 || slices.ContainsFunc(t.states, isFinal)
}

func isFinal(state apiv1.JobState) bool { return !tabs[0].includes(state) }

var sortKeys = map[string]queryv1.JobSortKey{
	"id":       queryv1.JobSortKey_JOB_SORT_KEY_UNSPECIFIED,
	"submit":   queryv1.JobSortKey_JOB_SORT_KEY_SUBMIT_TIME,
	"start":    queryv1.JobSortKey_JOB_SORT_KEY_START_TIME,
	"end":      queryv1.JobSortKey_JOB_SORT_KEY_END_TIME,
	"priority": queryv1.JobSortKey_JOB_SORT_KEY_PRIORITY,
	"nodes":    queryv1.JobSortKey_JOB_SORT_KEY_NODES,
	"gpus":     queryv1.JobSortKey_JOB_SORT_KEY_GPUS,
	"name":     queryv1.JobSortKey_JOB_SORT_KEY_NAME,
	"user":     queryv1.JobSortKey_JOB_SORT_KEY_USER,
	"state":    queryv1.JobSortKey_JOB_SORT_KEY_STATE,
}

// view is what a URL asks for.
type view struct {
	// params has no empty value.
	params  url.Values
	tab     tab
	page    uint32
	request *queryv1.SearchJobsRequest
}

// parser reads parameters, and keeps the first error.
type parser struct {
	params url.Values
	clock  ui.Clock
	err    error
}

func parseView(query url.Values, clock ui.Clock) (view, error) {
	p := &parser{params: url.Values{}, clock: clock}
	p.collect(query)
	filter := &queryv1.JobSearchFilter{
		Mine: p.flag("mine"), Users: p.list("user"), Accounts: p.list("account"), Partitions: p.list("partition"), Reasons: p.reasons(),
		Interventions: p.interventions(), WithSubaccounts: p.params.Has("account"),
		Node: p.params.Get("node"), Reservation: p.params.Get("reservation"), NameContains: p.params.Get("name"),
		EndedSince: p.time("since", 0), SubmittedBefore: p.time("until", 1), ArrayJobId: p.array(),
	}
	v := view{params: p.params, tab: p.tab(), page: max(1, p.number("page"))}
	if v.page > maxPage {
		p.refuse("page", "a number up to "+ui.Number(maxPage))
	}
	filter.States = v.tab.states
	v.request = &queryv1.SearchJobsRequest{Filter: filter, Offset: (v.page - 1) * pageRows, Limit: pageRows, HistoryBefore: p.number("before")}
	v.request.Sort, v.request.Descending = p.order(v.tab)
	return v, p.err
}

func (p *parser) collect(query url.Values) {
	known := slices.Concat(formParams, carriedParams, positionParams)
	for _, name := range slices.Sorted(maps.Keys(query)) {
		value := strings.TrimSpace(query.Get(name))
		switch {
		case !slices.Contains(known, name):
			p.fail(fmt.Sprintf("The address has the unknown parameter %.40q. The job list takes %s.", name, strings.Join(known, ", ")))
		case !utf8.ValidString(value):
			p.fail(fmt.Sprintf("The parameter %s is not valid UTF-8. Type the filter again.", name))
		case value != "":
			p.params.Set(name, value)
		}
	}
}

func (p *parser) fail(message string) { p.err = cmp.Or(p.err, page.BadRequest(message)) }

func (p *parser) refuse(name, expected string) {
	p.fail(fmt.Sprintf("The parameter %s cannot be %.40q. Use %s.", name, p.params.Get(name), expected))
}

func (p *parser) flag(name string) bool {
	if p.params.Has(name) && p.params.Get(name) != "1" {
		p.refuse(name, "1, or leave it out")
	}
	return p.params.Has(name)
}

func (p *parser) list(name string) []string {
	return strings.FieldsFunc(p.params.Get(name), func(r rune) bool { return r == ',' || r == ' ' })
}

// number returns 0 for a parameter that is missing.
func (p *parser) number(name string) uint32 {
	if !p.params.Has(name) {
		return 0
	}
	number, err := strconv.ParseUint(p.params.Get(name), 10, 32)
	if err != nil || number == 0 {
		p.refuse(name, "a whole number from 1")
	}
	return uint32(number)
}

// array takes the name of an element for its array. It returns 0 for a parameter that is missing.
func (p *parser) array() uint32 {
	id, _, err := jobreport.ParseName(p.params.Get("array"))
	if err != nil && p.params.Has("array") {
		p.refuse("array", "the id of an array, such as 17")
	}
	return id
}

func (p *parser) tab() tab {
	name := cmp.Or(p.params.Get("state"), defaultTab(p.params))
	if i := slices.IndexFunc(tabs, func(t tab) bool { return t.name == name }); i >= 0 {
		return tabs[i]
	}
	state := apiv1.JobState(apiv1.JobState_value[statePrefix+strings.ToUpper(name)])
	if state == apiv1.JobState_JOB_STATE_UNSPECIFIED {
		p.refuse("state", "active, pending, running, failed, all, or one state such as completed or out_of_memory")
	}
	return tab{name: name, states: []apiv1.JobState{state}, defaultSort: "-id"}
}

func defaultTab(params url.Values) string {
	if params.Has("array") {
		return "all"
	}
	return "active"
}

func (p *parser) reasons() []apiv1.WaitReason {
	if !p.params.Has("reason") {
		return nil
	}
	reason, isKnown := apiv1.WaitReason_value[reasonPrefix+strings.ToUpper(p.params.Get("reason"))]
	if !isKnown {
		p.refuse("reason", "a pending reason such as resources, priority or dependency")
	}
	return []apiv1.WaitReason{apiv1.WaitReason(reason)}
}

func (p *parser) interventions() []apiv1.Intervention_Kind {
	if !p.params.Has("needs") {
		return nil
	}
	kind := apiv1.Intervention_Kind_value[interventionPrefix+strings.ToUpper(p.params.Get("needs"))]
	if kind == 0 {
		p.refuse("needs", "a reason for which a job needs a person, such as held or failing_starts")
	}
	return []apiv1.Intervention_Kind{apiv1.Intervention_Kind(kind)}
}

func (p *parser) order(t tab) (key queryv1.JobSortKey, descending bool) {
	byDefault := t.defaultSort
	if p.params.Has("array") {
		byDefault = "id"
	}
	name, descending := strings.CutPrefix(cmp.Or(p.params.Get("sort"), byDefault), "-")
	key, isKnown := sortKeys[name]
	if !isKnown {
		p.refuse("sort", "one of "+strings.Join(slices.Sorted(maps.Keys(sortKeys)), ", ")+"; a minus sign in front puts the highest first")
	}
	return key, descending
}

var (
	ageUnits    = map[byte]time.Duration{'m': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour}
	dayWords    = map[string]int{"today": 0, "yesterday": 1}
	timeLayouts = []string{"2006-01-02 15:04", "2006-01-02T15:04", time.RFC3339}
)

// time reads an age such as 24h, or a date in the viewer's zone. A day stands for the midnight that is daysLater after its start.
func (p *parser) time(name string, daysLater int) *timestamppb.Timestamp {
	text := p.params.Get(name)
	if text == "" {
		return nil
	}
	count, err := strconv.ParseUint(text[:len(text)-1], 10, 16)
	if unit, isAge := ageUnits[text[len(text)-1]]; isAge && err == nil {
		// Whole minutes keep the request equal between live updates, so that its answer is shared.
		return timestamppb.New(p.clock.Now.Truncate(time.Minute).Add(-time.Duration(count) * unit))
	}
	if daysAgo, isWord := dayWords[strings.ToLower(text)]; isWord {
		text = p.clock.Now.In(p.clock.Zone).AddDate(0, 0, -daysAgo).Format(time.DateOnly)
	}
	if day, err := time.ParseInLocation(time.DateOnly, text, p.clock.Zone); err == nil {
		return timestamppb.New(day.AddDate(0, 0, daysLater))
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, text, p.clock.Zone); err == nil {
			return timestamppb.New(t)
		}
	}
	p.refuse(name, "an age such as 30m, 24h, 7d or 2w, today, yesterday, or a date such as 2026-01-31 or 2026-01-31 14:00")
	return nil
}

// linkTo returns the address of the first page of this view, with changes as in ui.WithQuery.
func (v view) linkTo(changes ...string) string {
	return ui.WithQuery(ui.JobsPath, v.params, append([]string{"page", "", "before", ""}, changes...)...)
}

// linkWithin is linkTo within the same part of the history.
func (v view) linkWithin(changes ...string) string {
	return v.linkTo(append([]string{"before", v.params.Get("before")}, changes...)...)
}

func (v view) linkToPage(number uint32) string {
	if number == 1 {
		return v.linkWithin()
	}
	return v.linkWithin("page", formatID(number))
}

func (v view) linkWithoutFilters() string {
	var changes []string
	for _, name := range formParams {
		changes = append(changes, name, "")
	}
	return v.linkTo(changes...)
}

func (v view) hasFilters() bool { return slices.ContainsFunc(formParams, v.params.Has) }

func formatID(id uint32) string { return strconv.FormatUint(uint64(id), 10) }

// paramOf turns the name of an enum value into the value of a parameter.
func paramOf(name, prefix string) string { return strings.ToLower(strings.TrimPrefix(name, prefix)) }
