package replica

import (
	"bytes"
	"os"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

func TestSmallEntriesGoToWrittenPagesAndStayIntact(t *testing.T) {
	store := newTestBolt(t)
	file, err := os.Open(store.path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	const entries = 400
	data := bytes.Repeat([]byte("entry"), 500)
	intoHoles := 0
	for index := uint64(1); index <= entries; index++ {
		used, _, err := readUsedBytes(file)
		if err != nil {
			t.Fatal(err)
		}
		if hole, err := file.Seek(0, unix.SEEK_HOLE); err == nil && hole <= used {
			intoHoles++
		}
		if err := store.StoreLog(&raft.Log{Index: index, Term: 1, Data: data}); err != nil {
			t.Fatal(err)
		}
	}
	if intoHoles > entries/4 { // a small file doubles often
		t.Errorf("before %d of %d writes the next page was a hole", intoHoles, entries)
	}
	if err := checkPages(store.path); err != nil {
		t.Fatal(err)
	}
	for index := uint64(1); index <= entries; index++ {
		var entry raft.Log
		if _, err := readEntry(store.db, index, &entry); err != nil || !bytes.Equal(entry.Data, data) {
			t.Fatalf("entry %d has %d bytes: %v", index, len(entry.Data), err)
		}
	}
}
