package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "majorityd/v1"
)

const pause = 200 * time.Millisecond
const recovery = "majorityd-recovery"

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
		conn, err := grpc.Dial(address, options...)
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
	request, answer any) (time.Time, error) {
	for {
		sent, index := time.Now(), int(d.current.Load())
		var trailer metadata.MD
		try, cancel := context.WithTimeout(ctx, timeout)
		err := d.conns[index].Invoke(try, "/majority.v1."+method, request, answer, grpc.Trailer(&trailer))
		cancel()
		if err == nil {
			err = itemError(answer)
		}
		if reason := trailer.Get("majorityd-reason"); len(reason) > 0 {
			err = status.Errorf(status.Code(err), "%s: %s", reason[0], status.Convert(err).Message())
		}
		if !mayPass(err) || ctx.Err() != nil {
			return sent, err
		}
		// After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
		if deadline, _ := ctx.Deadline(); len(trailer[recovery]) > 0 && time.Now().Before(deadline) {
			ctx = metadata.NewOutgoingContext(ctx, metadata.MD{recovery: trailer[recovery]})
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

// itemError returns the error that a call for one item has inside its answer.
func itemError(answer any) error {
	switch answer := answer.(type) {
	case *pb.PutResponse:
		return status.ErrorProto(answer.Results[0].GetError())
	case *pb.QueueServiceExtendResponse:
		return status.ErrorProto(answer.Results[0].GetError())
	case interface{ GetResults() []*pb.SettleResult }:
		return status.ErrorProto(answer.GetResults()[0].GetError())
	}
	return nil
}
