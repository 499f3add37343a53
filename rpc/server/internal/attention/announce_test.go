package attention

import (
	"fmt"
	"slices"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAMatterIsAnnouncedOnceItLastsAndNotAgainByANewLeader(t *testing.T) {
	chat := &logv1.WebhookRecord{Webhook: &apiv1.Webhook{EventTypes: []string{"cluster.needs_attention"}}}
	announcer, now := &Announcer{}, time.Now()
	// expect lets so many seconds pass with or without an alarm, and counts the commands and the announcements.
	expect := func(what string, seconds int, isRaised bool, wantCommands, wantHeard int) {
		t.Helper()
		commands, heard := 0, 0
		for i := range seconds / 10 {
			now = now.Add(10 * time.Second)
			list := &apiv1.Attention{Items: []*apiv1.AttentionItem{{Kind: apiv1.AttentionItem_KIND_JOBS, Reason: "held"}}}
			if isRaised {
				list.Items = append(list.Items, listMessages(apiv1.AttentionItem_KIND_ALARM, []string{fmt.Sprint("reservation r lacks ", i, " nodes")})...)
			}
			command := announcer.Next(list, slices.Values([]*logv1.WebhookRecord{chat}), now)
			if command == nil {
				continue
			}
			commands++
			known := chat.Announced
			chat.Announced = nil
			for _, matter := range command.Matters {
				if !slices.Contains(known, matter.Key) {
					heard++
				}
				chat.Announced = append(chat.Announced, matter.Key)
			}
		}
		if commands != wantCommands || heard != wantHeard {
			t.Errorf("%s: %d commands and %d announcements, want %d and %d", what, commands, heard, wantCommands, wantHeard)
		}
	}
	expect("a brief alarm", 50, true, 0, 0)
	expect("its end", 20, false, 0, 0)
	expect("another brief one", 50, true, 0, 0)
	expect("one that lasts", 3600, true, 1, 1)
	announcer = &Announcer{}
	expect("a new leader that has not raised it yet", 120, false, 0, 0)
	expect("the new leader's alarm", 3600, true, 0, 0)
	expect("its end", 700, false, 1, 0)
	expect("its return", 120, true, 1, 1)

	chat = &logv1.WebhookRecord{Webhook: &apiv1.Webhook{EventTypes: []string{"job.*"}}}
	expect("without a listener", 120, true, 0, 0)
}
