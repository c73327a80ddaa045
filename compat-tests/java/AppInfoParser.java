package org.apache.kafka.common.utils;

/** The file connectors of Kafka 4.3.1 ask this class for their version. Kafka 4.4 has it in another package. */
public final class AppInfoParser {
    private AppInfoParser() {
    }

    public static String getVersion() {
        return org.apache.kafka.common.utils.internals.AppInfoParser.getVersion();
    }
}
