package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const pause = 200 * time.Millisecond
const recovery, repeat = "majorityd-recovery", "majorityd-repeat"

var errUnknown = errors.New("the call may have been applied")

// These reasons hold for all tries of a call.
var decided = map[string]bool{"LEASE_LOST": true, "PRECONDITION_FAILED": true, "FENCED": true,
	"NOT_AN_INTEGER": true, "INTEGER_OVERFLOW": true, "REQUEST_ID_REUSED": true}

// daemons calls one daemon, and moves on to the next when it fails.
type daemons struct {
	conns   []*grpc.ClientConn
	current atomic.Int32
}

// tokenFile is read for each call, so that its token can be replaced. gRPC sends it only with TLS.
type tokenFile string

func (tokenFile) RequireTransportSecurity() bool { return true }

func (file tokenFile) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := os.ReadFile(string(file))
	return map[string]string{"authorization": "Bearer " + strings.TrimSpace(string(token))}, err
}

// connect uses TLS if MAJORITYD_TLS_CA names a file of certificates, and the token in MAJORITYD_TOKEN_FILE.
func connect(addresses []string) (*daemons, error) {
	// This compiles with old versions of gRPC, too. Since 1.63, use NewClient and insecure.NewCredentials.
	options := []grpc.DialOption{grpc.WithInsecure()}
	if file := os.Getenv("MAJORITYD_TLS_CA"); file != "" {
		tls, err := credentials.NewClientTLSFromFile(file, "")
		if err != nil {
			return nil, err
		}
		options[0] = grpc.WithTransportCredentials(tls)
	}
	if file := os.Getenv("MAJORITYD_TOKEN_FILE"); file != "" {
		options = append(options, grpc.WithPerRPCCredentials(tokenFile(file)))
	}
	d := &daemons{}
	for _, address := range addresses {
		conn, err := grpc.Dial(strings.TrimPrefix(address, "http://"), options...)
		if err != nil {
			return nil, err
		}
		d.conns = append(d.conns, conn)
	}
	return d, nil
}

// call repeats a request until a daemon answers or refuses it, or ctx ends. The timeout is for each try. It returns
// when it sent the last try.
func (d *daemons) call(ctx context.Context, timeout time.Duration, method string,
	request, answer any) (_ time.Time, failure error) {
	headers, reason := metadata.MD{}, ""
	defer func() {
		if failure != nil && headers[repeat] != nil && !decided[reason] {
			failure = fmt.Errorf("%w: %v", errUnknown, failure)
		}
	}()
	tries := ctx
	if method == "QueueService/Reserve" {
		tries = context.Background() // a cancelled try would lose an item that is on its way
	}
	for {
		sent, index := time.Now(), int(d.current.Load())
		var trailer metadata.MD
		var to peer.Peer
		try, cancel := context.WithTimeout(metadata.NewOutgoingContext(tries, headers.Copy()), timeout)
		err := d.conns[index].Invoke(try, "/majority.v1."+method, request, answer,
			grpc.Trailer(&trailer), grpc.Peer(&to))
		cancel()
		if err == nil {
			err = batchError(answer)
		}
		if err == nil && headers[repeat] == nil {
			return sent, removedError(answer)
		}
		if reason = strings.Join(trailer["majorityd-reason"], ""); reason != "" {
			err = status.Errorf(status.Code(err), "%s: %s", reason, status.Convert(err).Message())
		}
		// After a try that may have been applied, all others must say that they are repeats.
		if to.Addr != nil && strings.Join(trailer["majorityd-outcome"], "") != "not-applied" {
			headers.Set(repeat, "true")
		}
		isFinal := trailer["majorityd-final"] != nil || headers[repeat] != nil && lacksID(method, request)
		if !mayPass(err) || isFinal || ctx.Err() != nil {
			return sent, err
		}
		// After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
		if deadline, _ := ctx.Deadline(); len(trailer[recovery]) > 0 && time.Now().Before(deadline) {
			headers[recovery] = trailer[recovery]
		}
		log.Printf("%s: %s; trying again", method, status.Convert(err).Message())
		d.current.Store(int32((index + 1) % len(d.conns)))
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return sent, fmt.Errorf("%w after: %v", ctx.Err(), err)
		}
	}
}

func mayPass(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
		return true
	// Proxies report a broken stream like this.
	case codes.Canceled, codes.Unknown, codes.Internal:
		return true
	}
	return false
}

// batchError returns the errors that a batch has inside its answer. One with several entries is not repeated, because
// some may have succeeded.
func batchError(answer any) error {
	code, texts := codes.OK, []string{}
	entries := append(list(answer, "results"), list(answer, "entries")...)
	for at, entry := range entries {
		if entry, ok := entry.(interface{ GetError() *spb.Status }); ok && entry.GetError() != nil {
			code = codes.Code(entry.GetError().Code)
			texts = append(texts, fmt.Sprintf("entry %d: %s", at, entry.GetError().Message))
		}
	}
	if code != codes.OK && len(entries) > 1 {
		code = codes.Aborted
	}
	return status.Error(code, strings.Join(texts, "; "))
}

// lacksID tells whether a repeat could put an item twice, or write a key twice.
func lacksID(method string, request any) bool {
	for _, part := range append(list(request, "items"), request) {
		item, isItem := part.(interface{ GetId() string })
		write, isWrite := part.(interface{ GetRequestId() string })
		if method == "QueueService/Put" && isItem && item.GetId() == "" || isWrite && write.GetRequestId() == "" {
			return true
		}
	}
	return false
}

// list returns the messages in a repeated field, if the message has that field.
func list(message any, name protoreflect.Name) (parts []any) {
	fields := message.(proto.Message).ProtoReflect()
	field := fields.Descriptor().Fields().ByName(name)
	for at := 0; field != nil && field.IsList() && at < fields.Get(field).List().Len(); at++ {
		parts = append(parts, fields.Get(field).List().Get(at).Message().Interface())
	}
	return parts
}
