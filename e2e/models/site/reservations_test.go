package site

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has what operators do with reservations. Muster refuses some of it, and then nothing changes.

const weekly = apiv1.Recurrence_RECURRENCE_WEEKLY

func (w *world) reservations() []*apiv1.Reservation {
	if changed := w.view.EntriesChanged(state.EntryReservation); changed != w.listedAt {
		w.listed, w.listedAt = nil, changed
		for e := range w.view.Entries(state.EntryReservation) {
			w.listed = append(w.listed, e.GetReservation())
		}
	}
	return w.listed
}

// reservation returns nil if there is none of that name.
func (w *world) reservation(name string) *apiv1.Reservation {
	return w.view.Entry(state.EntryReservation.Key(name)).GetReservation()
}

// occurrence returns the present or next time of a reservation, or its last one.
func (w *world) occurrence(r *apiv1.Reservation) (start, end time.Time) {
	start, end = r.StartTime.AsTime(), r.EndTime.AsTime()
	for r.Recurrence == weekly && !end.After(w.now) {
		start, end = start.Add(7*day), end.Add(7*day)
	}
	return start, end
}

// changeReservation chooses nodes as a server does, and reports whether the change was made.
func (w *world) changeReservation(request *apiv1.ChangeReservationRequest) bool {
	change := &logv1.ChangeReservation{Request: request}
	w.commit(controller, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}}) // The state's time is never old at a real site.
	if r := cmp.Or(request.GetCreate(), request.GetUpdate()); r != nil {
		var refusal *apiv1.ErrorDetail
		if change.Nodes, refusal = reservations.ChooseNodes(w.view, r); refusal != nil {
			return false
		}
	}
	if w.try(root, &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: change}}) != nil {
		return false
	}
	w.counts["changes of reservations"]++
	w.stayBusy(time.Minute)
	return true
}

// reserve returns the name of the new reservation; empty if it was refused.
func (w *world) reserve(kind string, r *apiv1.Reservation, startsIn, lasts time.Duration) string {
	w.names++
	r.Name = fmt.Sprint(kind, w.names)
	r.StartTime, r.EndTime = timestamppb.New(w.now.Add(startsIn)), timestamppb.New(w.now.Add(startsIn+lasts))
	if !w.changeReservation(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: r}}) {
		return ""
	}
	w.tell("created %s", describeReservation(w.reservation(r.Name)))
	return r.Name
}

func describeReservation(r *apiv1.Reservation) string {
	const form = "Jan 02 15:04:05"
	rest := proto.CloneOf(r)
	rest.StartTime, rest.EndTime, rest.Nodes, rest.Owner = nil, nil, nil, ""
	return fmt.Sprintf("%v from %s to %s", rest, r.StartTime.AsTime().Format(form), r.EndTime.AsTime().Format(form))
}

// editReservation reports whether the reservation exists, and the change was made.
func (w *world) editReservation(name string, edit func(*apiv1.Reservation)) bool {
	r := proto.CloneOf(w.reservation(name))
	if r == nil {
		return false
	}
	edit(r)
	if !w.changeReservation(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: r}}) {
		return false
	}
	if changed := w.reservation(name); changed != nil {
		w.tell("changed %s", describeReservation(changed))
	}
	return true
}

func (w *world) deleteReservation(name string) {
	request := &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: name}}
	if w.reservation(name) != nil && w.changeReservation(request) {
		w.tell("deleted %s", name)
	}
}

func (w *world) reserveForTraining(t *team, nodes uint32, limit time.Duration) string {
	r := &apiv1.Reservation{Users: []string{t.user.Name}, NodeCount: nodes, StaticNodes: w.chance(15), Lend: w.chance(15)}
	if w.chance(30) {
		r.NodeCount, r.Spares = nodes+1, 1
	}
	r.OneBlock = r.NodeCount <= blockSize && w.chance(30)
	return w.reserve("run", r, longestShortJob, limit+w.between(time.Hour, 2*day))
}

// someNodes returns a host list of one node or more.
func (w *world) someNodes() string {
	first := w.anyNode().number
	return fmt.Sprintf("n[%d-%d]", first, min(first+uint32(w.rng.IntN(blockSize)), uint32(len(w.nodes)-1)))
}

func (w *world) announceMaintenance() {
	r := &apiv1.Reservation{Maintenance: true, Overlap: true, NodeList: oneOf(w, "ALL", "ALL", w.someNodes())}
	if w.chance(15) {
		r.Recurrence = weekly
	}
	name := w.reserve("maint", r, oneOf(w, w.between(time.Minute, 2*time.Hour), w.between(day, 8*day)), w.between(time.Hour, 8*time.Hour))
	if r.Recurrence == weekly {
		w.after(w.between(8*day, 20*day), func() { w.deleteReservation(name) })
	}
}

func (w *world) reserveForOthers() {
	r := &apiv1.Reservation{Users: []string{student.Name}, IgnoreJobs: w.chance(25)}
	if w.chance(50) {
		r.NodeList = w.someNodes()
	} else {
		r.NodeCount = uint32(1 + w.rng.IntN(blockSize))
	}
	w.reserve("course", r, w.between(time.Hour, 20*day), w.between(2*time.Hour, 3*day))
}

// reviseReservation moves, extends, shortens or deletes one.
func (w *world) reviseReservation() {
	all := w.reservations()
	if len(all) == 0 {
		return
	}
	r := oneOf(w, all...)
	start, end := w.occurrence(r)
	switch w.rng.IntN(5) {
	case 0:
		w.deleteReservation(r.Name)
		return
	case 1:
		shift := w.between(-day, 2*day)
		start, end = start.Add(shift), end.Add(shift)
	case 2:
		end = latest(start, w.now).Add(w.between(10*time.Minute, 2*time.Hour))
	default:
		end = end.Add(w.between(time.Hour, end.Sub(start)/2+2*time.Hour))
	}
	w.editReservation(r.Name, func(r *apiv1.Reservation) { r.StartTime, r.EndTime = timestamppb.New(start), timestamppb.New(end) })
}

// tidyReservations deletes those whose training is over.
func (w *world) tidyReservations() {
	isUsed := map[string]bool{}
	for j := range w.view.ActiveJobs() {
		isUsed[j.Spec.Reservation] = true
	}
	for _, r := range w.reservations() {
		if strings.HasPrefix(r.Name, "run") && !isUsed[r.Name] {
			w.deleteReservation(r.Name)
		}
	}
}
