// Enforces NetworkPolicies on a node of a cluster built here, where there is no CNI that does: the first packet of every TCP connection that
// the node forwards is queued to this process (see policies.sh), which judges it by the policies of the pods at either end.
// The library has rules of its own for nftables, but those ask for more than some kernels have.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/api"
	"sigs.k8s.io/kube-network-policies/pkg/network"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
	"sigs.k8s.io/kube-network-policies/pkg/podinfo"
)

const queue = 100 // as in policies.sh

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	engine, err := engine(ctx)
	if err != nil {
		log.Fatal(err)
	}
	packets, err := nfqueue.Open(&nfqueue.Config{
		NfQueue: queue, MaxPacketLen: 128, MaxQueueLen: 1024, Copymode: nfqueue.NfQnlCopyPacket, WriteTimeout: 100 * time.Millisecond,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer packets.Close()
	judge := func(queued nfqueue.Attribute) int {
		verdict := nfqueue.NfAccept
		packet, err := network.ParsePacket(*queued.Payload)
		if err == nil {
			packet.ID = *queued.PacketID
			if may, err := engine.EvaluatePacket(ctx, &packet); err == nil && !may {
				verdict = nfqueue.NfDrop
				log.Printf("refused: %s:%d to %s:%d", packet.SrcIP, packet.SrcPort, packet.DstIP, packet.DstPort)
			}
		}
		if err := packets.SetVerdict(*queued.PacketID, verdict); err != nil {
			log.Print(err)
		}
		return 0
	}
	again := func(error) int { return 0 }
	if err := packets.RegisterWithErrorFunc(ctx, judge, again); err != nil {
		log.Fatal(err)
	}
	<-ctx.Done()
}

// engine returns once it knows all pods and policies.
func engine(ctx context.Context) (*networkpolicy.PolicyEngine, error) {
	config, err := clientcmd.BuildConfigFromFlags("", "/etc/kubernetes/kubelet.conf")
	if err != nil {
		return nil, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	node, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	pods, namespaces, policies := factory.Core().V1().Pods(), factory.Core().V1().Namespaces(), factory.Networking().V1().NetworkPolicies()
	addresses, err := podinfo.NewInformerResolver(pods.Informer())
	if err != nil {
		return nil, err
	}
	who, err := podinfo.NewInformerProvider(pods, namespaces, nil, nil, []podinfo.IPResolver{addresses})
	if err != nil {
		return nil, err
	}
	rules := networkpolicy.NewStandardNetworkPolicy(node, namespaces, pods, policies)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return networkpolicy.NewPolicyEngine(who, []api.PolicyEvaluator{rules}), nil
}
