// Files, which a node serves over plain HTTP on the address of its API.

package peat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"connectrpc.com/connect"
)

// FileInfo is a file as one node sees it.
type FileInfo struct {
	Name string
	Size int64
	// SHA256 is in hexadecimal. It is empty if the node cannot decrypt the file.
	SHA256      string
	ContentType string
	Priority    string
	Targets     []string
	// State is here, fetching, searching, elsewhere, no-space, disk-error or invalid.
	State     string
	BytesHere int64
	// Unconfirmed means that the file was put on this node, and no node that keeps all files has reported a copy.
	Unconfirmed bool
}

// FileProgress says how much of a file the node has. See [FileInfo].
type FileProgress struct {
	State           string
	BytesHere, Size int64
}

// PutFileOptions describe a file. All are optional.
type PutFileOptions struct {
	ContentType string
	// Priority is bulk, low, routine, priority or critical.
	Priority string
	// Targets are the nodes that fetch the file in advance.
	Targets []string
	// TTL is the time after which the file expires.
	TTL time.Duration
	// SHA256 is the hash that the content must have, in hexadecimal.
	SHA256 string
	// Size is the length of the content. With it, the node refuses at once a file that does not fit.
	Size int64
}

// GetFileOptions say what to read of a file. All are optional.
type GetFileOptions struct {
	// Offset is the first byte, and Length the maximum number of bytes. A Length of 0 reads to the end.
	Offset, Length int64
	// SHA256 is the hash that the whole file must have, so that several ranges are of the same content.
	SHA256 string
	// Progress is called about once a second while the node fetches the file, and when it has it.
	Progress func(FileProgress)
}

// PutFile stores a file or replaces it, and returns when it is on the disk of the node. Only ctx limits the time of the
// transfer. If content fails, nothing is stored.
func (c *Client) PutFile(ctx context.Context, name string, content io.Reader, options PutFileOptions) (*FileInfo, error) {
	if err := checkFileName(name); err != nil {
		return nil, err
	}
	if options.TTL < 0 || options.Size < 0 {
		return nil, invalid("TTL or Size is negative")
	}
	query := url.Values{"priority": {options.Priority}, "to": options.Targets, "sha256": {options.SHA256}}
	if options.TTL > 0 {
		query.Set("ttl", fmt.Sprint(int64((options.TTL-1)/time.Second+1)))
	}
	request := c.fileRequest(http.MethodPut, name, query)
	request.Header.Set("Content-Type", options.ContentType)
	request.Body, request.ContentLength = upload{content}, options.Size
	var info FileInfo
	if err := c.callFile(ctx, request, &info); err != nil {
		return nil, err
	}
	return &info, nil
}

// upload tells errors of the caller's reader from those of the connection, and leaves the reader open.
type upload struct{ content io.Reader }

func (u upload) Read(buffer []byte) (int, error) {
	count, err := u.content.Read(buffer)
	if err != nil && err != io.EOF {
		err = connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("content: %w", err))
	}
	return count, err
}

func (upload) Close() error { return nil }

// GetFile waits until the node has the whole file, and writes it to target. Only ctx limits that time.
//
// An interrupted transfer resumes where it stopped, or fails with [ErrAborted] if the file was replaced meanwhile.
// After an error, target may have a part of the file. Errors of target are returned as they are.
func (c *Client) GetFile(ctx context.Context, name string, target io.Writer, options GetFileOptions) error {
	if err := checkFileName(name); err != nil {
		return err
	}
	if options.Offset < 0 || options.Length < 0 {
		return invalid("Offset or Length is negative")
	}
	offset, hash, buffer := options.Offset, options.SHA256, make([]byte, 64<<10)
	end := offset + min(cmp.Or(options.Length, math.MaxInt64), math.MaxInt64-offset)
	// read copies one response, and reports whether another request may get further.
	read := func(response *http.Response) (again bool, _ error) {
		defer response.Body.Close()
		status, progress := response.StatusCode, FileProgress{State: response.Header.Get("Peat-File-State")}
		if _, err := fmt.Sscanf(response.Header.Get("Peat-File-Progress"), "%d/%d", &progress.BytesHere, &progress.Size); err != nil {
			return false, refusal(response)
		}
		if options.Progress != nil {
			options.Progress(progress)
		}
		switch {
		case status == http.StatusPreconditionFailed:
			return false, &Error{Code: connect.CodeAborted, Message: fmt.Sprintf("the file %s does not have the hash %s: it was replaced", name, hash)}
		case status == http.StatusRequestedRangeNotSatisfiable && offset == progress.Size:
			return false, nil
		case status == http.StatusRequestedRangeNotSatisfiable:
			return false, &Error{Code: connect.CodeOutOfRange, Message: fmt.Sprintf("the file %s has only %d bytes", name, progress.Size)}
		case status != http.StatusPartialContent:
			return status == http.StatusServiceUnavailable, refusal(response)
		}
		hash, end = strings.Trim(response.Header.Get("Etag"), `"`), min(end, progress.Size)
		for offset < end {
			count, broken := response.Body.Read(buffer)
			if _, err := target.Write(buffer[:count]); err != nil {
				return false, err
			}
			if offset += int64(count); broken != nil && offset < end {
				return true, transportError(ctx, broken)
			}
		}
		return false, nil
	}
	for {
		request := c.fileRequest(http.MethodGet, name, url.Values{"wait": {"1s"}})
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, end-1))
		if hash != "" {
			request.Header.Set("If-Match", `"`+hash+`"`)
		}
		response, err := c.sendFile(ctx, request)
		if err != nil {
			return err
		}
		again, err := read(response)
		if !again {
			return err
		}
		if err := pause(ctx, 1, time.Second, err); err != nil {
			return err
		}
	}
}

// ListFiles yields the files whose names begin with prefix, in the order of their names. An error ends it.
func (c *Client) ListFiles(ctx context.Context, prefix string) iter.Seq2[*FileInfo, error] {
	return c.listFiles(ctx, prefix, "")
}

func (c *Client) listFiles(ctx context.Context, prefix, pageSize string) iter.Seq2[*FileInfo, error] {
	return func(yield func(*FileInfo, error) bool) {
		for after := ""; ; {
			var page struct {
				Files []*FileInfo
				Next  string
			}
			request := c.fileRequest(http.MethodGet, "", url.Values{"prefix": {prefix}, "after": {after}, "limit": {pageSize}})
			ctx, cancel := withDefaultTimeout(ctx)
			err := c.callFile(ctx, request, &page)
			if cancel(); err != nil {
				yield(nil, err)
				return
			}
			for _, info := range page.Files {
				if !yield(info, nil) {
					return
				}
			}
			if after = page.Next; after == "" {
				return
			}
		}
	}
}

// FileInfo describes a file without making the node fetch it. It returns [ErrNotFound] if there is none.
func (c *Client) FileInfo(ctx context.Context, name string) (*FileInfo, error) {
	if err := checkFileName(name); err != nil {
		return nil, err
	}
	// A name is the first of all that begin with it.
	for info, err := range c.listFiles(ctx, name, "1") {
		if err != nil || info.Name == name {
			return info, err
		}
		break
	}
	return nil, &Error{Code: connect.CodeNotFound, Message: "there is no file " + name}
}

// DeleteFile deletes a file on every node. It returns [ErrNotFound] if there is none.
func (c *Client) DeleteFile(ctx context.Context, name string) error {
	if err := checkFileName(name); err != nil {
		return err
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	return c.callFile(ctx, c.fileRequest(http.MethodDelete, name, nil), nil)
}

// checkFileName refuses what the node refuses. A proxy could turn such a name into that of another file.
func checkFileName(name string) error {
	isSpecial := func(part string) bool { return part == "" || part == "." || part == ".." }
	if len(name) > 1024 || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) || slices.ContainsFunc(strings.Split(name, "/"), isSpecial) {
		return invalid("file name %q: it needs up to 1024 bytes of UTF-8, no control character, and no part that is empty, . or ..", name)
	}
	return nil
}

func (c *Client) fileRequest(method, name string, query url.Values) *http.Request {
	address := c.address
	address.Path, address.RawQuery = "/files/"+name, query.Encode()
	return &http.Request{Method: method, URL: &address, Header: http.Header{}}
}

// callFile makes a request, and decodes its answer into result unless that is nil.
func (c *Client) callFile(ctx context.Context, request *http.Request, result any) error {
	response, err := c.sendFile(ctx, request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return refusal(response)
	}
	if result != nil {
		if err := json.NewDecoder(response.Body).Decode(result); err != nil {
			return transportError(ctx, err)
		}
	}
	return nil
}

// sendFile repeats a request until the node answers. Only a GET is repeated once the node may have received it.
func (c *Client) sendFile(ctx context.Context, request *http.Request) (*http.Response, error) {
	for name, values := range request.Header {
		if strings.ContainsFunc(values[0], func(each rune) bool { return each < ' ' || each > '~' }) {
			return nil, invalid("%s: %q is not printable ASCII", name, values[0])
		}
	}
	if c.transport == nil {
		return nil, invalid("files need a client from New")
	}
	tries, cancel := withDefaultTimeout(ctx)
	defer cancel()
	for attempt := 0; ; attempt++ {
		response, err := c.transport.RoundTrip(request.WithContext(ctx))
		if err == nil {
			return response, nil
		}
		failure := transportError(ctx, err)
		network, ok := errors.AsType[*net.OpError](err)
		if failure.Code != connect.CodeUnavailable || request.Method != http.MethodGet && (!ok || network.Op != "dial") {
			return nil, failure
		}
		if err := pause(tries, attempt, time.Second, failure); err != nil {
			return nil, err
		}
	}
}

func transportError(ctx context.Context, err error) *Error {
	failure := newError(ctx, err)
	switch {
	case ctx.Err() == context.DeadlineExceeded:
		failure.Code, failure.cause = connect.CodeDeadlineExceeded, errors.Join(ctx.Err(), err)
	case ctx.Err() != nil:
		failure.Code, failure.cause = connect.CodeCanceled, errors.Join(ctx.Err(), err)
	case failure.Code == connect.CodeUnknown:
		failure.Code = connect.CodeUnavailable
	}
	return failure
}

// refusal is the error in a response.
func refusal(response *http.Response) *Error {
	failure := &Error{}
	if json.NewDecoder(io.LimitReader(response.Body, 64<<10)).Decode(failure) == nil && failure.Code != 0 {
		return failure
	}
	failure = &Error{Code: connect.CodeUnknown, Message: "not the answer of a node: HTTP " + response.Status}
	// A proxy answers so while it does not reach the node.
	if response.StatusCode >= 502 && response.StatusCode <= 504 {
		failure.Code = connect.CodeUnavailable
	}
	return failure
}
