import java.net.InetAddress;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.server.authorizer.internals.CidrUtils;

/**
 * Prints networks.txt: the peers, and for each ACL host the peers that it matches or the reason why Kafka refuses it.
 *
 * <p>java -Djdk.net.hosts.file=/dev/null -Dfile.encoding=UTF-8 -cp 'kafka-4.4.0/libs/*' Networks.java
 */
public class Networks {
    static final String PEERS = "10.0.0.0 10.0.0.255 10.0.1.0 8.0.0.1 255.255.255.255 ::ffff:10.0.0.7 ::1 ::10.0.0.7 "
        + "2001:db8:: 2001:db8::a 2001:db8:ffff:: 2001:db9:: fe80::1";
    static final String HOSTS = "10.0.0.0/24 10.0.0.77/24 10.0.0.0/23 10.0.0.0/31 10.0.0.255/32 0.0.0.0/0 9.9.9.9/00 128.0.0.0/1 "
        + "010.000.0.0/08 0010.0.0.0/8 10.0.0.0/008 10.0.0.0/33 10.0.0.0/+8 10.0.0.0/-1 10.0.256.300/99 10.0.0/8 10.0.0.0.0/8 "
        + "10..0.0/8 10.0.0.0/ /8 / */8 10.0.0.0/8/8 10.0.0.0/255.0.0.0 10.0.0.0/\u0668 localhost/8 10.0.0.0/8: 10.0.0.0:1/8 "
        + "2001:db8::/32 2001:DB8::A/128 2001:db8::ffff/33 2001:db8::/31 2001:db8:0:0:0:0:0:0/127 2001:db8:0:0:0:0:0::/64 "
        + "02001:000db8::/32 12001:db8::/32 [2001:db8::]/32 [2001:db8::/32 2001:db8::]/32 [[::]]/0 ::/0 ::/-0 ::1/+128 ::1/000128 "
        + "::/129 ::/-1 ::/ ::/+ ::/+-0 ::/x ::/2147483647 ::/2147483648 ::/-2147483648 ::/1/1 2001:db8::/\u0663\uff12 ::/\u00b2 "
        + ":/0 :::/0 :1::/0 ::1:/0 1::2::3/0 1:2:3:4:5:6:7/0 1:2:3:4::5:6:7:8/0 ::1:2:3:4:5:6:7/0 g::/0 ::+1/0 ::\u0661/0 "
        + "::10.0.0.0/120 ::010.0.00.0000/120 ::010.000.000.0000/120 ::10.0.0/120 ::10.0.0.256/120 ::10.0.0.0:1/120 10.0.0.0::/8 "
        + "0:0:0:0:0:0:10.0.0.0/120 ::ffff:10.0.0.0/120 ::ffff:0:0/96 [::ffff:a00:0]/120 ::ffff:10.0.0.0%1/120 ::fffe:0:0/95 "
        + "fe80::%1/10 [fe80::%0007]/10 2001:db8::%99999/32 fe80::%2147483647/10 fe80::%2147483648/10 fe80::%/10 fe80::%+1/10 "
        + "fe80::%nowhere/10 fe80::%1%1/10";

    public static void main(String[] arguments) throws Exception {
        System.out.println(PEERS);
        for (String host : HOSTS.split(" ")) {
            List<String> matched = new ArrayList<>();
            for (String peer : PEERS.split(" ")) {
                if (CidrUtils.isInRange(InetAddress.getByName(peer).getHostAddress(), host)) matched.add(peer);
            }
            try {
                CidrUtils.validate(host);
                System.out.println(host + "\tmatches [" + String.join(" ", matched) + "]");
            } catch (IllegalArgumentException error) {
                System.out.println(host + "\t" + error.getMessage());
            }
        }
    }
}
