package clusterfile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/reserve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// ReservationPlan is what the section "reservations" would change. Reservations are no part of the configuration: each is changed
// by a request of its own.
type ReservationPlan struct {
	Changes []Change
	// Kept names the reservations that the file omits and that pruning would remove.
	Kept []string
	// FollowsOtherChanges is set by the caller if the file also changes the accounts or the configuration.
	FollowsOtherChanges bool

	file     *File
	service  apiv1connect.ReservationServiceClient
	requests []*apiv1.ChangeReservationRequest
}

// checkReservations refuses the keys that the cluster fills in, and names that are there twice.
func (f *File) checkReservations() {
	for i, r := range f.content.Reservations {
		line := f.document.Line(r, "")
		switch {
		case len(r.Nodes)+len(r.Shares) > 0 || r.Owner != "":
			f.document.ErrorAt(line, "the cluster sets nodes, shares and owner of a reservation; name nodes in node_list")
		case r.StartTime == nil || r.EndTime == nil:
			f.document.ErrorAt(line, "reservation %s needs a start_time and an end_time, such as 2027-01-11T08:00:00Z", r.Name)
		case findNamed(f.content.Reservations[:i], r.Name) != nil:
			f.document.ErrorAt(line, "reservation %s is there twice", r.Name)
		}
		if strings.EqualFold(r.NodeList, "ALL") {
			r.NodeList = "ALL"
		}
	}
}

// PlanReservations compares the file's reservations with the cluster's. One that is over is left out.
func (f *File) PlanReservations(ctx context.Context, service apiv1connect.ReservationServiceClient, prune bool) (*ReservationPlan, error) {
	p := &ReservationPlan{file: f, service: service}
	if !f.has("reservations") {
		return p, nil
	}
	listed, err := service.ListReservations(ctx, &apiv1.ListReservationsRequest{})
	if err != nil {
		return nil, err
	}
	var before, after []*apiv1.Reservation
	for _, stored := range listed.Reservations { // Removals come first: they may free nodes.
		switch {
		case findNamed(f.content.Reservations, stored.Name) != nil:
		case prune:
			before = append(before, asDeclared(stored, stored))
			p.requests = append(p.requests, &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: stored.Name}})
		default:
			p.Kept = append(p.Kept, "reservation "+stored.Name)
		}
	}
	for _, declared := range f.content.Reservations {
		stored := findNamed(listed.Reservations, declared.Name)
		wanted := atPresentTime(declared, stored, listed.Info.GetStateTime().GetSeconds())
		request := &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: wanted}}
		if wanted == nil || stored != nil && proto.Equal(asDeclared(stored, wanted), wanted) {
			continue
		}
		if stored != nil {
			before, request.Change = append(before, asDeclared(stored, wanted)), &apiv1.ChangeReservationRequest_Update{Update: wanted}
		}
		after, p.requests = append(after, wanted), append(p.requests, request)
	}
	p.Changes = diffEntries("reservation", before, after)
	return p, nil
}

// atPresentTime returns a declared reservation at its current or next occurrence; nil if it is over. It keeps the time of the stored
// one, which may be nil, if that has floated or skipped an occurrence.
func atPresentTime(declared, stored *apiv1.Reservation, now int64) *apiv1.Reservation {
	span, more := reserve.At(declared, now)
	if first := reserve.First(declared); declared.FloatS > 0 {
		span, more = reserve.Span{Begin: now + int64(declared.FloatS), End: now + int64(declared.FloatS) + first.End - first.Begin}, true
	}
	if !more {
		return nil
	}
	if stored != nil {
		at, period := reserve.First(stored), reserve.Period(declared)
		hasMovedOn := declared.FloatS > 0 || period > 0 && at.Begin > span.Begin && (at.Begin-span.Begin)%period == 0
		if hasMovedOn && at.End-at.Begin == span.End-span.Begin {
			span = at
		}
	}
	r := proto.CloneOf(declared)
	r.StartTime.Seconds, r.EndTime.Seconds, r.StartTime.Nanos, r.EndTime.Nanos = span.Begin, span.End, 0, 0
	return r
}

// asDeclared returns a stored reservation without what the cluster has filled in for a declaration.
func asDeclared(stored, declared *apiv1.Reservation) *apiv1.Reservation {
	r := proto.CloneOf(stored)
	r.Nodes, r.Shares, r.Owner = nil, nil, ""
	if declared.NodeList == "" && declared.NodeCount == 0 && len(stored.Shares) > 0 {
		r.NodeCount = 0
	}
	if declared.NodeList == "" || declared.NodeList == "ALL" && declared.NodeCount == stored.NodeCount || sameHosts(declared.NodeList, stored.NodeList) {
		r.NodeList = declared.NodeList
	}
	return r
}

func sameHosts(a, b string) bool {
	first, firstErr := notation.Expand(a)
	second, secondErr := notation.Expand(b)
	slices.Sort(first)
	slices.Sort(second)
	return firstErr == nil && secondErr == nil && slices.Equal(slices.Compact(first), second)
}

// Send makes the changes in turn, or with dryRun only checks each against the cluster as it is. It returns the warnings.
func (p *ReservationPlan) Send(ctx context.Context, dryRun bool) (warnings []string, err error) {
	mayDependOnOthers := p.FollowsOtherChanges
	for i, request := range p.requests {
		request.RequestId, request.ValidateOnly = client.NewRequestID(), dryRun
		response, err := p.service.ChangeReservation(ctx, request)
		// A refusal says nothing if a change that the dry run has left out would free the nodes or add the account.
		mayDependOnOthers = mayDependOnOthers || request.GetRemove() != ""
		if dryRun && mayDependOnOthers && errdetail.Of(err) != nil {
			continue
		}
		if detail := errdetail.Of(err); detail != nil {
			name := request.GetCreate().GetName() + request.GetUpdate().GetName()
			line := p.file.document.Line(findNamed(p.file.content.Reservations, name), "")
			err = fmt.Errorf("%s:%d: %s [%s]", p.file.document.Name, line, notation.Printable(detail.Sentence), detail.Reason)
		}
		if err != nil && i > 0 && !dryRun {
			err = errors.Join(err, fmt.Errorf("%d of %d changes of reservations were made; apply the file again for the rest", i, len(p.requests)))
		}
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, response.Warnings...)
	}
	return warnings, nil
}
