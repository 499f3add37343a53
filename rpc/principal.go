package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/roles"
)

type principalKey struct{}

// WithPrincipal returns a context in which PrincipalOf finds p.
func WithPrincipal(ctx context.Context, p *apiv1.Principal) context.Context {
	return context.WithValue(ctx, principalKey{}, p)
}

// PrincipalOf returns who makes the call, as proved by certificate or token. Without one it returns a principal of kind
// UNSPECIFIED, who may do nothing. The result is shared: do not modify it.
func PrincipalOf(ctx context.Context) *apiv1.Principal {
	if p, ok := ctx.Value(principalKey{}).(*apiv1.Principal); ok {
		return p
	}
	return nobody
}

var nobody = &apiv1.Principal{}

// IsOperator reports whether p may act for others: a user with uid 0 or one of the settings' operator_uids, or a
// controller. A token needs the role admin.
func IsOperator(p *apiv1.Principal, settings *apiv1.Settings) bool {
	switch p.GetKind() {
	case apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER:
		return true
	case apiv1.PrincipalKind_PRINCIPAL_KIND_USER:
		return roles.Allows(p, apiv1.Role_ROLE_ADMIN) && (p.Uid == 0 || slices.Contains(settings.GetOperatorUids(), p.Uid))
	case apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, apiv1.PrincipalKind_PRINCIPAL_KIND_UNSPECIFIED:
	}
	return false
}

// IsExternal reports whether a service token or an OIDC token authenticated a caller, rather than an agent or a certificate.
func IsExternal(p *apiv1.Principal) bool { return p.GetRole() != apiv1.Role_ROLE_UNSPECIFIED }

// IsRead reports whether a procedure changes nothing. A procedure counts as a mutation unless its definition says
// NO_SIDE_EFFECTS, or it is listed here.
func IsRead(procedure string) bool {
	switch procedure {
	case apiv1connect.JobServiceWatchJobsProcedure, apiv1connect.HostServiceListHostsProcedure,
		apiv1connect.HostServiceListJoinTokensProcedure: // released without the mark
		return true
	}
	name := strings.ReplaceAll(strings.TrimPrefix(procedure, "/"), "/", ".")
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return false
	}
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// checkCeiling refuses a call that needs a higher role than the caller's token allows.
func checkCeiling(procedure string, rule Rule, p *apiv1.Principal) error {
	needed := apiv1.Role_ROLE_READ_ONLY
	switch {
	case rule.Admin:
		needed = apiv1.Role_ROLE_ADMIN
	case rule.Operator:
		needed = apiv1.Role_ROLE_OPERATOR
	case p.Role == apiv1.Role_ROLE_READ_ONLY && !rule.AnyRole && !IsRead(procedure):
		needed = apiv1.Role_ROLE_USER
	}
	if roles.Allows(p, needed) {
		return nil
	}
	return Refuse(connect.CodePermissionDenied, ReasonNotAllowed, Caller(p), fmt.Sprintf(
		"%s needs the role %s, and the token of %s has the role %s; use another token",
		procedure, roles.Name(needed), Caller(p), roles.Name(p.Role)))
}
