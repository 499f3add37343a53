package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Whichever controller is asked chooses the nodes, a repeated request makes one reservation, and what can't be honoured is refused with numbers.
func TestReservationsAreMadeOnce(t *testing.T) {
	c := newCluster(t, 3)
	for i := range 4 {
		c.join(fmt.Sprintf("n%d", i+1))
	}
	job := submitOne(t, c.user(1000, "alice"), "long")
	c.place(job, 4)
	root := c.user(0, "root", c.members[1]).Reservations()
	at := time.Now().Add(time.Hour)
	create := func(name string, nodes uint32) *apiv1.ChangeReservationRequest {
		return &apiv1.ChangeReservationRequest{RequestId: client.NewRequestID(), Change: &apiv1.ChangeReservationRequest_Create{Create: &apiv1.Reservation{
			Name: name, StartTime: timestamppb.New(at), EndTime: timestamppb.New(at.Add(time.Hour)), NodeCount: nodes, Users: []string{"alice"}}}}
	}
	request := create("course", 2)
	for range 2 {
		answer, err := root.ChangeReservation(t.Context(), request)
		if err != nil || answer.Reservation.GetNodeList() != "n[1-2]" {
			t.Fatalf("%v, %v", answer, err)
		}
	}
	if _, err := root.ChangeReservation(t.Context(), create("big", 2)); errdetail.Reason(err) != "RESERVATION_IMPOSSIBLE" ||
		!strings.Contains(errdetail.Sentence(err), "1 of 4 can be had") || !strings.Contains(errdetail.Sentence(err), fmt.Sprintf("by job %d", job)) {
		t.Errorf("the refusal: %v", err)
	}
	for _, validateOnly := range []bool{false, true} {
		tooLarge, again := create("mine", 2), create("course", 1)
		tooLarge.ValidateOnly, again.ValidateOnly = validateOnly, validateOnly
		if _, err := c.user(1001, "bob").Reservations().ChangeReservation(t.Context(), tooLarge); errdetail.Reason(err) != "PERMISSION_DENIED" {
			t.Errorf("a user learns what keeps nodes from a reservation: %v", err)
		}
		if _, err := root.ChangeReservation(t.Context(), again); errdetail.Reason(err) != "RESERVATION_EXISTS" {
			t.Errorf("a name that is taken: %v", err)
		}
	}
	fans := create("fans", 0)
	r := fans.GetCreate()
	r.NodeList, r.Users, r.Maintenance = "ALL", nil, true
	answer, err := root.ChangeReservation(t.Context(), fans)
	if err != nil || len(answer.Warnings) != 1 || !strings.Contains(answer.Warnings[0], "1 jobs may still be running") {
		t.Errorf("%v, %v", answer, err)
	}
	list, err := c.user(1000, "alice").Reservations().ListReservations(t.Context(), &apiv1.ListReservationsRequest{})
	if err != nil || len(list.Reservations) != 2 || list.Reservations[0].Name != "course" {
		t.Errorf("%v, %v", list, err)
	}
}
