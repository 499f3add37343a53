package scontrol

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/reserved"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// longest is how long a reservation lasts that has no end, as in Slurm.
const longest = 365 * 24 * time.Hour

// defaultPurge is how long a reservation may stay unused if PURGE_COMP names no time, as in Slurm.
const defaultPurge = "5:00"

// refusedFlags are flags of Slurm's that mean something that Muster does not do, with what to do instead; an empty text: the flag says how it is anyway.
var refusedFlags = map[string]string{
	"SPEC_NODES": "", "REPLACE_DOWN": "", "NO_HOLD_JOBS_AFTER": "", "NO_HOLD_JOBS_AFTER_END": "",
	"FIRST_CORES": "", "FORCE_START": "a recurring one begins on a day on which it comes again",
	"USER_DELETE": "operators delete reservations",
}

// createReservation is "create [reservation] KEY=VALUE...".
func createReservation(ctx context.Context, c *call) error {
	list, err := c.ofReservation("create")
	if err != nil {
		return err
	}
	now := c.s.Now()
	_, offset := now.Zone()
	r := &apiv1.Reservation{UtcOffsetS: int32(offset)}
	if err := assign(r, list, now); err != nil {
		return err
	}
	if r.StartTime == nil {
		return errors.New("Error creating the reservation: StartTime is missing")
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	if r.Name == "" {
		if r.Name, err = freeName(ctx, cluster, r); err != nil {
			return c.explainAs("Error creating the reservation", err)
		}
	}
	answer, err := cluster.Reservations().ChangeReservation(ctx, &apiv1.ChangeReservationRequest{
		RequestId: c.s.RequestID(), Change: &apiv1.ChangeReservationRequest_Create{Create: r}})
	if err != nil {
		return c.explainAs("Error creating the reservation", err)
	}
	fmt.Fprintf(c.s.Stdout, "Reservation created: %s\n", r.Name)
	for _, name := range r.Users {
		if _, err := c.s.UserID(strings.TrimPrefix(name, "-")); err != nil {
			c.s.Line("warning: this host knows no user %s; if that is a slip of the pen nobody can use the reservation by it", name)
		}
	}
	c.warn(answer.GetWarnings())
	return nil
}

// ofReservation checks that create and delete are about a reservation, and reads what follows.
func (c *call) ofReservation(verb string) ([]assignment, error) {
	words := c.words
	if len(words) > 0 && len(words[0]) > 2 && !strings.Contains(words[0], "=") && strings.HasPrefix("reservation", strings.ToLower(words[0])) {
		words = words[1:]
	} else if !slices.ContainsFunc(words, namesReservation) {
		return nil, fmt.Errorf("say what to %s: PartitionName=NAME or ReservationName=NAME", verb)
	}
	return assignments(words)
}

// reservationKeys are in the order in which they claim an abbreviation.
var reservationKeys = []string{
	"accounts", "duration", "endtime", "flags", "features", "nodes", "nodecnt", "nodecount", "partitionname", "reservationname", "starttime",
	"users", "comment", "qos", "spares", "corecnt", "corecount", "groups", "licenses", "maxstartdelay", "tres", "trespernode",
}

// spellOutReservationKey returns the key that a prefix stands for, or else the word itself.
func spellOutReservationKey(word string) string {
	if i := slices.IndexFunc(reservationKeys, func(key string) bool { return strings.HasPrefix(key, word) }); i >= 0 {
		return reservationKeys[i]
	}
	return word
}

// spellOutAssignments completes the keys, and reads "Nodes=+a,-b" as "Nodes+=a Nodes-=b". Before the name of a user or an account,
// a minus sign denies access, so it stays.
func spellOutAssignments(list []assignment) (spelt []assignment) {
	for _, a := range list {
		a.key = spellOutReservationKey(a.key)
		takesBothSigns := a.key == "nodes" || a.key == "flags"
		takesPlus := takesBothSigns || slices.Contains([]string{"users", "accounts", "groups"}, a.key)
		isSigned := takesPlus && strings.HasPrefix(a.text, "+") || takesBothSigns && strings.HasPrefix(a.text, "-")
		if a.sign != 0 || !isSigned {
			spelt = append(spelt, a)
			continue
		}
		for part := range strings.FieldsSeq(strings.NewReplacer(",+", " +", ",-", " -").Replace(a.text)) {
			spelt = append(spelt, assignment{key: a.key, sign: part[0], text: part[1:]})
		}
	}
	return spelt
}

func (c *call) warn(warnings []string) {
	for _, w := range warnings {
		c.s.Line("warning: %s", w)
	}
}

// freeName is a name for a reservation that got none: who may use it, and a number.
func freeName(ctx context.Context, cluster session.Cluster, r *apiv1.Reservation) (string, error) {
	answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{})
	if err != nil {
		return "", err
	}
	taken := map[string]bool{}
	for _, other := range answer.GetReservations() {
		taken[other.GetName()] = true
	}
	stem := "resv"
	if who := slices.Concat(r.Accounts, r.Users); len(who) > 0 && !strings.HasPrefix(who[0], "-") {
		stem = who[0]
	}
	for i := 1; ; i++ {
		if name := fmt.Sprintf("%s_%d", stem, i); !taken[name] {
			return name, nil
		}
	}
}

// assign writes what the words say into a reservation.
func assign(r *apiv1.Reservation, list []assignment, now time.Time) error {
	var length time.Duration
	nodes, floatS, perNode := false, r.FloatS, ""
	for _, a := range spellOutAssignments(list) {
		wrong := func() error { return fmt.Errorf("Invalid %s value: %s", a.key, a.text) }
		if a.sign != 0 && !slices.Contains([]string{"nodes", "flags", "users", "accounts", "groups", "duration"}, a.key) {
			return fmt.Errorf("%s%c= is not supported", a.key, a.sign)
		}
		switch a.key {
		case "reservationname", "reservation":
			r.Name = a.text
		case "starttime", "endtime":
			at, err := value.Moment(a.text, now, true)
			if err != nil {
				return wrong()
			}
			if a.key == "endtime" {
				r.EndTime = timestamppb.New(at)
				continue
			}
			if r.EndTime != nil && r.StartTime != nil && length == 0 { // It keeps its length.
				length = r.EndTime.AsTime().Sub(r.StartTime.AsTime())
			}
			r.StartTime, floatS = timestamppb.New(at), uint32(max(at.Sub(now).Round(time.Second)/time.Second, 0))
		case "duration":
			seconds, err := value.TimeLimit(a.text)
			if err != nil || seconds == 0 {
				return wrong()
			}
			if length = time.Duration(seconds) * time.Second; seconds == value.Unlimited {
				length = longest
			}
			if before := r.GetEndTime().AsTime().Sub(r.GetStartTime().AsTime()); a.sign == '+' {
				length = before + length
			} else if a.sign == '-' {
				length = before - length
			}
			if length <= 0 {
				return wrong()
			}
		case "nodes":
			if a.sign != 0 {
				edited, err := editNodeList(r.NodeList, a)
				if err != nil || a.text == "" {
					return wrong()
				}
				if edited == "" {
					return errors.New("the reservation would have no node left; remove it with scontrol delete ReservationName=NAME")
				}
				a.text, r.PartitionNodes = edited, false
			}
			r.NodeList, r.Nodes, r.NodeCount, nodes = a.text, nil, 0, true
			if strings.EqualFold(a.text, "all") {
				r.NodeList = "ALL"
			}
		case "nodecnt", "nodecount":
			n, err := strconv.ParseUint(a.text, 10, 31)
			if err != nil || n == 0 {
				return fmt.Errorf("Invalid NodeCnt value: %s; a number of nodes is needed", a.text)
			}
			r.NodeCount = uint32(n)
			if !nodes {
				r.NodeList = ""
			}
		case "spares":
			n, err := strconv.ParseUint(a.text, 10, 31)
			if err != nil {
				return wrong()
			}
			r.Spares = uint32(n)
		case "users", "user":
			r.Users = names(r.Users, a)
		case "accounts", "account":
			r.Accounts = names(r.Accounts, a)
		case "groups":
			r.Groups = names(r.Groups, a)
		case "licenses":
			r.Licenses = value.Items(a.text)
		case "corecnt", "corecount":
			var err error
			if r.Cores, err = parseCores(a.text); err != nil {
				return err
			}
		case "tres":
			if err := assignTRES(r, a.text, 1); err != nil {
				return err
			}
		case "trespernode":
			perNode = a.text
		case "maxstartdelay":
			seconds, err := value.TimeLimit(cmp.Or(a.text, "0"))
			if err != nil {
				return wrong()
			}
			r.MaxStartDelayS = seconds % value.Unlimited // TimeLimit reads 0 as Unlimited.
		case "qos":
			r.Qos = names(r.Qos, a)
		case "features", "feature":
			r.Constraint, r.NodeList = a.text, ""
		case "partitionname", "partition":
			r.Partition = a.text
		case "comment":
			r.Comment = a.text
		case "flags", "flag":
			if err := flags(r, a); err != nil {
				return err
			}
		case "skip":
			return errors.New("Skip stands alone: scontrol update ReservationName=NAME Skip")
		default:
			return fmt.Errorf("%s of a reservation is not supported: StartTime, EndTime, Duration, Nodes, NodeCnt, CoreCnt, TRES, TRESPerNode, Licenses, "+
				"Features, PartitionName, Users, Groups, Accounts, QOS, MaxStartDelay, Flags, Comment and Spares are", a.key)
		}
	}
	if perNode != "" {
		named, _ := notation.Count(r.NodeList) // The controllers refuse a list that cannot be read.
		if err := assignTRES(r, perNode, max(cmp.Or(r.NodeCount, uint32(named)), 1)); err != nil {
			return err
		}
	}
	if len(r.Licenses) > 0 && r.NodeList+r.Constraint+r.Partition == "" && r.NodeCount+r.Gpus == 0 && len(r.Cores) == 0 {
		r.AnyNodes = true
	}
	switch {
	case length > 0 && r.StartTime != nil:
		r.EndTime = timestamppb.New(r.StartTime.AsTime().Add(length))
	case r.EndTime == nil && r.StartTime != nil:
		r.EndTime = timestamppb.New(r.StartTime.AsTime().Add(longest))
	}
	if r.FloatS > 0 {
		if r.FloatS = floatS; floatS == 0 {
			return errors.New("TIME_FLOAT needs a StartTime in the future, such as now+60minutes")
		}
	}
	return nil
}

// names changes a list of names: it is replaced, or added to with "+=", or taken from with "-=".
func names(old []string, a assignment) []string {
	given := value.Items(a.text)
	switch a.sign {
	case '+':
		for _, name := range given {
			if i := slices.Index(old, "-"+name); i >= 0 { // It lifts the denial.
				old = slices.Delete(slices.Clone(old), i, i+1)
				continue
			}
			if !slices.Contains(old, name) {
				old = append(slices.Clone(old), name)
			}
		}
		return old
	case '-':
		if a.key != "groups" && (len(old) == 0 || strings.HasPrefix(old[0], "-")) { // There is no allowed name to take away: it denies.
			return names(old, assignment{text: "-" + strings.Join(given, ",-"), sign: '+'})
		}
		return slices.DeleteFunc(slices.Clone(old), func(name string) bool { return slices.Contains(given, name) })
	default:
		return given
	}
}

func flags(r *apiv1.Reservation, a assignment) error {
	if a.sign == 0 {
		for name := range strings.SplitSeq(record.ReservationFlagNames(), ", ") {
			record.SetReservationFlag(r, name, false)
		}
		r.FloatS, r.PurgeAfterS = 0, 0
	}
	for name := range strings.SplitSeq(strings.ToUpper(a.text), ",") {
		name = strings.Replace(name, "LICENSE_ONLY", "ANY_NODES", 1)
		again := r.Recurrence
		why, known := refusedFlags[name]
		switch flag, after, _ := strings.Cut(name, "="); {
		case name == "TIME_FLOAT":
			if r.FloatS = 0; a.sign != '-' {
				r.FloatS = 1 // assign takes the distance from StartTime.
			}
		case flag == "PURGE_COMP":
			seconds, err := value.TimeLimit(cmp.Or(after, defaultPurge))
			if err != nil || seconds == value.Unlimited {
				return fmt.Errorf("Invalid Flags value: %s; write PURGE_COMP=MINUTES or PURGE_COMP=HH:MM:SS", name)
			}
			if r.PurgeAfterS = 0; a.sign != '-' {
				r.PurgeAfterS = seconds
			}
		case known && why == "":
		case known:
			return fmt.Errorf("Flags=%s is not supported: %s", name, why)
		case !record.SetReservationFlag(r, name, a.sign != '-'):
			return fmt.Errorf("Invalid Flags value: %s; there are %s, TIME_FLOAT, PURGE_COMP", name, record.ReservationFlagNames())
		case a.sign != '-' && again != apiv1.Recurrence_RECURRENCE_UNSPECIFIED && r.Recurrence != again:
			return fmt.Errorf("Invalid Flags value: %s; a reservation comes again in one way only", a.text)
		}
	}
	return nil
}

// updateReservation changes what is named; the rest stays.
func (c *call) updateReservation(ctx context.Context, name string, list []assignment, skip bool) error {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	request := &apiv1.ChangeReservationRequest{RequestId: c.s.RequestID(), Change: &apiv1.ChangeReservationRequest_Skip{Skip: name}}
	if !skip {
		answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{Names: []string{name}})
		if err != nil {
			return c.explainAs("Error updating the reservation", err)
		}
		r := answer.GetReservations()[0]
		if err := assign(r, list, c.s.Now()); err != nil {
			return err
		}
		request.Change = &apiv1.ChangeReservationRequest_Update{Update: r}
	}
	answer, err := cluster.Reservations().ChangeReservation(ctx, request)
	if err != nil {
		return c.explainAs("Error updating the reservation", err)
	}
	fmt.Fprintln(c.s.Stdout, "Reservation updated.")
	c.warn(answer.GetWarnings())
	return nil
}

// deleteReservation is "delete ReservationName=NAME".
func deleteReservation(ctx context.Context, c *call) error {
	words := c.words
	if len(words) == 2 && !strings.Contains(words[1], "=") { // "delete reservation NAME"
		c.words = []string{"reservationname=" + words[1]}
	}
	list, err := c.ofReservation("delete")
	if err != nil {
		return err
	}
	if len(list) != 1 || list[0].text == "" {
		return errors.New("delete one reservation at a time: scontrol delete ReservationName=NAME")
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Reservations().ChangeReservation(ctx, &apiv1.ChangeReservationRequest{
		RequestId: c.s.RequestID(), Change: &apiv1.ChangeReservationRequest_Remove{Remove: list[0].text}})
	if err != nil {
		return c.explainAs("slurm_delete_reservation error", err)
	}
	c.warn(answer.GetWarnings())
	return nil
}

// showReservations is "show reservation [NAME]".
func showReservations(ctx context.Context, c *call, word string) error {
	cluster, err := c.clusterToShow(ctx)
	if err != nil {
		return err
	}
	request := &apiv1.ListReservationsRequest{}
	if word != "" {
		request.Names = strings.Split(word, ",")
	}
	answer, err := cluster.Reservations().ListReservations(ctx, request)
	if errdetail.Reason(err) == "RESERVATION_UNKNOWN" {
		fmt.Fprintf(c.s.Stdout, "Reservation %s not found\n", word)
		return errSilent
	}
	if err != nil {
		return c.fail(fetch.Error("slurm_load_reservations", err))
	}
	now := fetch.StateTime(answer.GetInfo())
	if c.options.Has("json") {
		rows := []document.Object{}
		for _, r := range answer.GetReservations() {
			rows = append(rows, document.Reservation(r))
		}
		return c.printJSON(cluster.ClusterName(), document.Object{{Key: "reservations", Value: rows}, {Key: "last_update", Value: document.Moment(now)}})
	}
	if len(answer.GetReservations()) == 0 {
		fmt.Fprintln(c.s.Stdout, "No reservations in the system")
		return nil
	}
	var records [][]string
	times := c.s.TimeFormat()
	for _, r := range answer.GetReservations() {
		records = append(records, append(reservationLines(r, now, times), shortageLines(r, answer.GetShortages())...))
	}
	return c.print(records)
}

// shortageLines says what a reservation lacks. Slurm has no such lines, so there are none while all its nodes work.
func shortageLines(r *apiv1.Reservation, shortages []*apiv1.ReservationShortage) []string {
	i := slices.IndexFunc(shortages, func(s *apiv1.ReservationShortage) bool { return s.GetName() == r.GetName() })
	if i < 0 {
		return nil
	}
	s := shortages[i]
	return []string{
		fmt.Sprintf("   FailedNodeCnt=%d FailedNodes=%s ClaimedNodes=%s", s.GetFailedCount(), s.GetFailedNodeList(), value.Null(s.GetClaimedNodeList())),
		"   Reason=" + s.GetMessage(),
	}
}

// reservationLines writes a reservation as "show reservation" does.
func reservationLines(r *apiv1.Reservation, now time.Time, times value.TimeFormat) []string {
	state := "INACTIVE"
	if reserved.IsActive(r, now) {
		state = "ACTIVE"
	}
	begin, end := r.GetStartTime().AsTime().In(time.Local), r.GetEndTime().AsTime().In(time.Local)
	some := func(names []string) string { return value.Null(strings.Join(names, ",")) }
	flags := strings.Replace(strings.Join(record.ReservationFlags(r), ","), "PURGE_COMP", "PURGE_COMP="+value.Padded(int64(r.GetPurgeAfterS())), 1)
	cores, delay := "", "(null)"
	if n := record.ReservedCores(r); n > 0 {
		cores = fmt.Sprint(" CoreCnt=", n)
	}
	if r.GetMaxStartDelayS() > 0 {
		delay = value.Padded(int64(r.GetMaxStartDelayS()))
	}
	lines := []string{
		fmt.Sprintf("ReservationName=%s StartTime=%s EndTime=%s Duration=%s", r.GetName(), times.Stamp(begin, "Unknown"), times.Stamp(end, "Unknown"),
			value.Padded(int64(end.Sub(begin).Seconds()))),
		fmt.Sprintf("   Nodes=%s NodeCnt=%d%s Features=%s PartitionName=%s Flags=%s", value.Null(r.GetNodeList()), len(r.GetNodes()), cores, value.Null(r.GetConstraint()),
			value.Null(r.GetPartition()), flags),
	}
	if tres := record.ReservedTRES(r); tres != "" {
		lines = append(lines, "   TRES="+tres)
	}
	lines = append(lines, fmt.Sprintf("   Users=%s Groups=%s Accounts=%s Licenses=%s State=%s BurstBuffer=(null)",
		some(r.GetUsers()), some(r.GetGroups()), some(r.GetAccounts()), some(r.GetLicenses()), state), "   MaxStartDelay="+delay)
	if len(r.GetQos()) > 0 {
		lines = append(lines, "   QOS="+some(r.GetQos()))
	}
	if r.GetSpares() > 0 {
		lines = append(lines, fmt.Sprintf("   Spares=%d", r.GetSpares()))
	}
	if r.GetComment() != "" {
		lines = append(lines, "   Comment="+r.GetComment())
	}
	return lines
}
