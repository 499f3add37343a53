package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/internal/clientlevel"
)

// keepNewerFields copies into a change the stored values that its client is too old to know, and returns a warning if there are any.
// configuration and accounts may be nil.
func keepNewerFields(ctx context.Context, view *fsm.View, configuration *apiv1.Configuration, accounts *apiv1.ChangeAccountsRequest) (warnings []string) {
	info, ok := connect.CallInfoForServerContext(ctx)
	if !ok {
		return nil
	}
	k := &fieldKeeper{clientLevel: clientlevel.Parse(info.RequestHeader().Get(clientlevel.Header))}
	if k.clientLevel >= view.Level() {
		return nil
	}
	if configuration != nil {
		k.keep(view.Configuration().ProtoReflect(), configuration.ProtoReflect())
	}
	for _, account := range accounts.GetAccounts() {
		k.keep(view.Entry(state.EntryAccount.Key(account.Name)).GetAccount().ProtoReflect(), account.ProtoReflect())
	}
	for _, qos := range accounts.GetQos() {
		k.keep(view.Entry(state.EntryQos.Key(qos.Name)).GetQos().ProtoReflect(), qos.ProtoReflect())
	}
	if len(k.kept) == 0 {
		return nil
	}
	slices.Sort(k.kept)
	return []string{fmt.Sprintf("this client is too old for %s, so the present values stay; to change them, upgrade it or send the header %s: %d",
		strings.Join(slices.Compact(k.kept), ", "), clientlevel.Header, view.Level())}
}

type fieldKeeper struct {
	clientLevel uint32
	// kept names the fields that were copied.
	kept []string
}

func (k *fieldKeeper) keep(stored, sent protoreflect.Message) {
	stored.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case level.Current().OfField(field) > k.clientLevel && !sent.Has(field):
			sent.Set(field, proto.Clone(stored.Interface()).ProtoReflect().Get(field))
			k.kept = append(k.kept, string(field.Name()))
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			k.keepInEntries(value.List(), sent.Get(field).List())
		case sent.Has(field):
			k.keep(value.Message(), sent.Mutable(field).Message())
		case field.Message().Name() == "Limits" || field.Message().Name() == "Settings": // Omitting these means that they are empty, not that something is off.
			empty := sent.NewField(field)
			if k.keep(value.Message(), empty.Message()); proto.Size(empty.Message().Interface()) > 0 {
				sent.Set(field, empty)
			}
		}
		return true
	})
}

// keepInEntries pairs the entries of two lists by their names.
func (k *fieldKeeper) keepInEntries(stored, sent protoreflect.List) {
	byName := map[string]protoreflect.Message{}
	for i := range stored.Len() {
		byName[entryName(stored.Get(i).Message())] = stored.Get(i).Message()
	}
	for i := range sent.Len() {
		if name := entryName(sent.Get(i).Message()); name != "" && byName[name] != nil {
			k.keep(byName[name], sent.Get(i).Message())
		}
	}
}

func entryName(entry protoreflect.Message) string {
	for _, key := range []protoreflect.Name{"name", "user", "issuer"} {
		if field := entry.Descriptor().Fields().ByName(key); field != nil && field.Kind() == protoreflect.StringKind && !field.IsList() {
			return entry.Get(field).String()
		}
	}
	return ""
}
