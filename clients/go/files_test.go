package peat_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
)

func randomBytes(count int) []byte {
	content := make([]byte, count)
	rand.Read(content)
	return content
}

func putFile(t *testing.T, client *peat.Client, name, content string) {
	t.Helper()
	_, err := client.PutFile(t.Context(), name, strings.NewReader(content), peat.PutFileOptions{})
	must(t, err)
}

func getFile(t *testing.T, client *peat.Client, name string, options peat.GetFileOptions) (string, error) {
	var content strings.Builder
	err := client.GetFile(t.Context(), name, &content, options)
	return content.String(), err
}

func TestFileIsFetchedFromAnotherNode(t *testing.T) {
	t.Parallel()
	one, two := newNode(t, "--files", "wanted"), newNode(t, "--files", "wanted")
	two.connect(t, one)
	client, content := two.client(t), randomBytes(1<<20)
	hash := fmt.Sprintf("%x", sha256.Sum256(content))
	options := peat.PutFileOptions{ContentType: "image/png", Priority: "low", Targets: []string{"a", "b"}, TTL: time.Hour, SHA256: hash, Size: 1 << 20}
	get(one.client(t).PutFile(t.Context(), "chart", bytes.NewReader(content), options))
	waitFor(t, "the description", func() bool { _, err := client.FileInfo(t.Context(), "chart"); return err == nil })
	equal(t, *get(client.FileInfo(t.Context(), "chart")), peat.FileInfo{Name: "chart", Size: 1 << 20, SHA256: hash, ContentType: "image/png", Priority: "low", Targets: options.Targets, State: "elsewhere"})

	one.kill()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := client.GetFile(ctx, "chart", io.Discard, peat.GetFileOptions{}); !errors.Is(err, peat.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	var seen []peat.FileProgress
	progress := func(each peat.FileProgress) {
		if seen = append(seen, each); len(seen) == 1 {
			one.start()
			two.connect(t, one)
		}
	}
	equal(t, get(getFile(t, client, "chart", peat.GetFileOptions{Progress: progress})) == string(content), true)
	equal(t, seen[0].BytesHere, int64(0))
	equal(t, seen[len(seen)-1], peat.FileProgress{State: "here", BytesHere: 1 << 20, Size: 1 << 20})
	equal(t, get(getFile(t, client, "chart", peat.GetFileOptions{Offset: 5, Length: 7, SHA256: hash})), string(content[5:12]))
	equal(t, get(getFile(t, client, "chart", peat.GetFileOptions{Offset: 1 << 20})), "")
	_, err := getFile(t, client, "chart", peat.GetFileOptions{Offset: 1<<20 + 1})
	equal(t, codeOf(err), connect.CodeOutOfRange)
}

func TestFilesAreListedAndDeletedByAnyName(t *testing.T) {
	t.Parallel()
	client := newNode(t, "--files", "wanted").client(t)
	names := []string{"a/%2e%2e/100%?#", "a/Ærø +&=\\🚢", "b"}
	for _, name := range names {
		putFile(t, client, name, name[1:])
		equal(t, get(getFile(t, client, name, peat.GetFileOptions{})), name[1:])
		equal(t, get(client.FileInfo(t.Context(), name)).Name, name)
	}
	for _, name := range []string{"", "/b", "b/", "a//b", "a/../b", "./b", "a\nb", "\xff", strings.Repeat("ø", 513)} {
		refused(t, "file name", client.DeleteFile(t.Context(), name))
	}
	// A page has up to 1,000 files.
	var puts sync.WaitGroup
	for i := range 1000 {
		puts.Go(func() {
			get(client.PutFile(t.Context(), fmt.Sprint("a/", i), strings.NewReader(""), peat.PutFileOptions{}))
		})
	}
	puts.Wait()
	count := 0
	for _, err := range client.ListFiles(t.Context(), "a/") {
		must(t, err)
		count++
	}
	equal(t, count, 1002)
	must(t, client.DeleteFile(t.Context(), "b"))
	_, info := client.FileInfo(t.Context(), "a")
	_, content := getFile(t, client, "b", peat.GetFileOptions{})
	for _, err := range []error{info, content, client.DeleteFile(t.Context(), "b")} {
		equal(t, errors.Is(err, peat.ErrNotFound), true)
	}
}

func TestPutThatFailsStoresNothing(t *testing.T) {
	t.Parallel()
	client := newNode(t, "--files", "wanted").client(t)
	_, err := client.PutFile(t.Context(), "a", io.MultiReader(strings.NewReader("a"), iotest.ErrReader(io.ErrNoProgress)), peat.PutFileOptions{})
	equal(t, errors.Is(err, io.ErrNoProgress), true)
	refused(t, "content", err)
	for _, options := range []peat.PutFileOptions{{SHA256: strings.Repeat("0", 64)}, {ContentType: "a\nb"}, {TTL: -1}} {
		_, err = client.PutFile(t.Context(), "a", strings.NewReader("a"), options)
		equal(t, codeOf(err), connect.CodeInvalidArgument)
	}
	_, err = client.FileInfo(t.Context(), "a")
	equal(t, codeOf(err), connect.CodeNotFound)
	_, err = newNode(t, "--files", "none").client(t).PutFile(t.Context(), "a", rand.Reader, peat.PutFileOptions{})
	equal(t, codeOf(err), connect.CodeFailedPrecondition)
}

// interrupted calls a function at its first write.
type interrupted struct {
	bytes.Buffer
	by func()
}

func (w *interrupted) Write(piece []byte) (int, error) {
	if w.Len() == 0 && len(piece) > 0 {
		w.by()
	}
	return w.Buffer.Write(piece)
}

func TestGetContinuesAfterARestartUnlessTheFileWasReplaced(t *testing.T) {
	t.Parallel()
	node := newNode(t, "--files", "wanted")
	// More than the buffers of a connection hold.
	client, content := node.client(t), randomBytes(24<<20)
	putFile(t, client, "a", string(content))
	target := &interrupted{by: func() { node.kill(); node.start() }}
	must(t, client.GetFile(t.Context(), "a", target, peat.GetFileOptions{Offset: 3}))
	equal(t, bytes.Equal(target.Bytes(), content[3:]), true)
	target = &interrupted{by: func() { node.kill(); node.start(); putFile(t, node.client(t), "a", "new") }}
	equal(t, codeOf(client.GetFile(t.Context(), "a", target, peat.GetFileOptions{})), connect.CodeAborted)
}
