package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

// A restore replaces every controller. Controllers name the last restore that they know of in each call and answer between them,
// and one that hears of a later restore than its own state's quarantines itself for good. On the word of a node or a user a
// controller only refuses that caller: root on one node must not be able to stop the cluster.

// lineageHolder is the server as a client.LineageHolder.
type lineageHolder struct{ *Server }

// Lineage names the last restore that this controller knows of, also if that has replaced it: so the news reaches its peers.
func (s lineageHolder) Lineage() rpc.Lineage {
	view := s.replica.View()
	return rpc.Lineage{Incarnation: max(records.LastRestore(view).GetIncarnation(), s.supersededBy.Load()), ClusterID: view.ClusterID()}
}

// ObserveLineage quarantines this controller if another one knows of a restore that has replaced it.
func (s lineageHolder) ObserveLineage(peer string, theirs rpc.Lineage) {
	view := s.replica.View()
	if !view.Bootstrapped() || theirs.ClusterID != view.ClusterID() || theirs.Incarnation <= view.Incarnation() {
		return
	}
	s.supersededBy.Store(theirs.Incarnation)
	s.replica.Quarantine(fmt.Sprintf("the cluster was restored without this controller, says controller %s: it continues in incarnation %d, "+
		"and this state is of incarnation %d", peer, theirs.Incarnation, view.Incarnation()))
}

// exchangeLineage comes before authorization, because old and new controllers may take each other's certificates for revoked.
func (s *Server) exchangeLineage(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name, role, ok, err := rpc.PeerOfConnection(r.TLS); err == nil && ok && role == rpc.RoleController {
			if theirs, present := rpc.ParseLineage(r.Header.Get(rpc.LineageHeader)); present {
				lineageHolder{s}.ObserveLineage(name, theirs)
			}
			w.Header().Set(rpc.LineageHeader, lineageHolder{s}.Lineage().String())
		}
		next.ServeHTTP(w, r)
	})
}

// checkLineage refuses the calls of replaced controllers, and those of commands whose agent knows that this one is replaced.
func (s *Server) checkLineage(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		var theirs rpc.Lineage
		var present bool
		if info, ok := connect.CallInfoForServerContext(ctx); ok {
			theirs, present = rpc.ParseLineage(info.RequestHeader().Get(rpc.LineageHeader))
		}
		view, caller := s.replica.View(), rpc.PrincipalOf(ctx)
		if caller.Kind != apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER {
			if err := s.core.RefuseIfSuperseded(view, theirs.Incarnation); err != nil {
				return err
			}
		} else if isReplacedCaller(view, spec.Procedure, theirs, present) {
			return refuseReplaced(caller.Name, records.LastRestore(view))
		}
		return next(ctx, spec, stream)
	}
}

// isReplacedCaller reports whether a controller calls with a state from before the last restore. Controllers that are too old to
// send the header cannot be members of a restored cluster; commands that use a controller's certificate send none either.
func isReplacedCaller(view *fsm.View, procedure string, theirs rpc.Lineage, present bool) bool {
	restore := records.LastRestore(view)
	switch {
	case restore == nil || procedure == peerv1connect.PeerServiceStatusProcedure:
		return false
	case !present:
		return strings.HasPrefix(procedure, "/"+peerv1connect.PeerServiceName+"/")
	}
	return theirs.ClusterID == view.ClusterID() && theirs.Incarnation < restore.Incarnation
}

func refuseReplaced(name string, restore *logv1.Restore) error {
	return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonSuperseded, "controller "+name, fmt.Sprintf(
		"the state of controller %s is from before the restore that began incarnation %d; it can only join again with an empty directory",
		name, restore.Incarnation))
}

// refuseFormerMember keeps a replaced controller out of the Raft configuration.
func refuseFormerMember(view *fsm.View, id string) error {
	restore := records.LastRestore(view)
	if i := slices.IndexFunc(restore.GetFormerMembers(), func(m *apiv1.Member) bool { return m.Id == id }); i >= 0 {
		return refuseReplaced(restore.FormerMembers[i].Name, restore)
	}
	return nil
}
