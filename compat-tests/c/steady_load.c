/*
 * The benchmark's steady load with librdkafka: producers write at a fixed rate, and consumers read every record.
 * SteadyLoad.java is the same for Kafka's Java client.
 *
 * Arguments: the broker, a prefix of topic names, the partitions of a topic, a file of records, the bytes of a record, the
 * numbers of producers and of groups, and settings of the producers as key=value. Each group has a topic of its own, and one
 * member. Without groups, one consumer reads the topic `<prefix>-0` from its end.
 *
 * Each line of input is a step: records a second, and records. Its answer is a line with the median, p99, p99.9 and maximum
 * of the time from producer to consumer, in microseconds. The program exits with 1 unless each record arrives exactly once.
 */

#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <rdkafka.h>

/* The place of a record's number in its JSON. */
enum { NUMBER_AT = 6, NUMBER_DIGITS = 10 };
enum { PATIENCE_SECONDS = 120, NAME_BYTES = 256 };
static const int64_t SECOND_NS = 1000000000;
/* Records that are due within one tick are sent together. */
static const int64_t TICK_NS = 500000;

static const char *broker, *prefix;
static int partitions, topics, producers, groups;
/* One handle for each producer and topic. */
static rd_kafka_topic_t **handles;
static char *records;
static long record_bytes, record_count;

/* The present step. A record's latency is -1 until it arrives. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t all_arrived = PTHREAD_COND_INITIALIZER;
static int64_t *sent_ns, *latency_ns;
static long expected, arrived;

static void require(int holds, const char *otherwise) {
    if (!holds) {
        fprintf(stderr, "%s\n", otherwise);
        _exit(1);
    }
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void set(rd_kafka_conf_t *settings, const char *key, const char *value) {
    char error[512];
    require(rd_kafka_conf_set(settings, key, value, error, sizeof error) == RD_KAFKA_CONF_OK, error);
}

static rd_kafka_t *new_client(rd_kafka_type_t type, rd_kafka_conf_t *settings) {
    char error[512];
    set(settings, "bootstrap.servers", broker);
    set(settings, "socket.nagle.disable", "true");
    set(settings, "log_level", "3");
    rd_kafka_t *client = rd_kafka_new(type, settings, error, sizeof error);
    require(client != NULL, error);
    return client;
}

static void name_topic(char name[NAME_BYTES], int index) {
    snprintf(name, NAME_BYTES, "%s-%d", prefix, index);
}

static void receive(rd_kafka_message_t *message) {
    if (message == NULL) {
        return;
    }
    if (message->err) {
        fprintf(stderr, "%s\n", rd_kafka_message_errstr(message));
    } else {
        require((long)message->len == record_bytes, "a record has another size");
        long number = strtol((char *)message->payload + NUMBER_AT, NULL, 10);

        pthread_mutex_lock(&lock);
        require(number >= 0 && number < expected && latency_ns[number] < 0, "a record arrived twice");
        latency_ns[number] = now_ns() - sent_ns[number];
        if (++arrived == expected) {
            pthread_cond_signal(&all_arrived);
        }
        pthread_mutex_unlock(&lock);
    }
    rd_kafka_message_destroy(message);
}

static void *read_queue(void *queue) {
    for (;;) {
        receive(rd_kafka_consume_queue(queue, 1000));
    }
    return NULL;
}

static void start_reading(rd_kafka_queue_t *queue) {
    pthread_t thread;
    require(pthread_create(&thread, NULL, read_queue, queue) == 0, "cannot start a thread");
}

static void start_consumer(void) {
    char name[NAME_BYTES];
    name_topic(name, 0);
    rd_kafka_t *consumer = new_client(RD_KAFKA_CONSUMER, rd_kafka_conf_new());

    rd_kafka_topic_partition_list_t *ends = rd_kafka_topic_partition_list_new(partitions);
    for (int partition = 0; partition < partitions; partition++) {
        rd_kafka_topic_partition_list_add(ends, name, partition)->offset = RD_KAFKA_OFFSET_END;
    }
    require(!rd_kafka_offsets_for_times(consumer, ends, PATIENCE_SECONDS * 1000), "cannot find the end offsets");

    rd_kafka_topic_t *topic = rd_kafka_topic_new(consumer, name, NULL);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(consumer);
    for (rd_kafka_topic_partition_t *end = ends->elems; end < ends->elems + ends->cnt; end++) {
        require(!end->err && !rd_kafka_consume_start_queue(topic, end->partition, end->offset, queue), "cannot consume");
    }
    start_reading(queue);
}

static void start_group(int index) {
    char name[NAME_BYTES];
    name_topic(name, index);
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    set(settings, "group.id", name);
    set(settings, "auto.offset.reset", "earliest");
    rd_kafka_t *consumer = new_client(RD_KAFKA_CONSUMER, settings);

    rd_kafka_topic_partition_list_t *subscription = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(subscription, name, RD_KAFKA_PARTITION_UA);
    require(!rd_kafka_subscribe(consumer, subscription), "cannot subscribe");
    start_reading(rd_kafka_queue_get_consumer(consumer));
}

static void start_producers(char **pairs) {
    rd_kafka_conf_t *settings = rd_kafka_conf_new();
    set(settings, "queue.buffering.max.messages", "10000000");
    for (; *pairs != NULL; pairs++) {
        char *value = strchr(*pairs, '=');
        require(value != NULL, "a setting is not key=value");
        *value = '\0';
        set(settings, *pairs, value + 1);
    }

    handles = calloc(producers * topics, sizeof *handles);
    require(handles != NULL, "no memory");
    for (int index = 0; index < producers; index++) {
        rd_kafka_t *producer = new_client(RD_KAFKA_PRODUCER, rd_kafka_conf_dup(settings));
        for (int topic = 0; topic < topics; topic++) {
            char name[NAME_BYTES];
            name_topic(name, topic);
            handles[index * topics + topic] = rd_kafka_topic_new(producer, name, NULL);
        }
    }
}

static void read_records(const char *path) {
    FILE *file = fopen(path, "r");
    require(file != NULL && fseek(file, 0, SEEK_END) == 0, "cannot open the records");
    record_count = ftell(file) / record_bytes;
    records = malloc(record_count * record_bytes);
    rewind(file);
    require(records != NULL && (long)fread(records, record_bytes, record_count, file) == record_count, "cannot read the records");
    fclose(file);
}

/* Records go to all producers, topics and partitions in turn. */
static void send_record(long number) {
    char *record = records + number % record_count * record_bytes, digits[32];
    snprintf(digits, sizeof digits, "%0*ld", NUMBER_DIGITS, number);
    memcpy(record + NUMBER_AT, digits, NUMBER_DIGITS);

    rd_kafka_topic_t *handle = handles[number % (producers * topics)];
    sent_ns[number] = now_ns();
    int failed = rd_kafka_produce(handle, number / topics % partitions, RD_KAFKA_MSG_F_COPY, record, record_bytes, NULL, 0, NULL);
    require(!failed, rd_kafka_err2str(rd_kafka_last_error()));
}

static int ascending(const void *left, const void *right) {
    int64_t difference = *(const int64_t *)left - *(const int64_t *)right;
    return (difference > 0) - (difference < 0);
}

static void step(long rate, long count) {
    pthread_mutex_lock(&lock);
    sent_ns = realloc(sent_ns, count * sizeof *sent_ns);
    latency_ns = realloc(latency_ns, count * sizeof *latency_ns);
    require(sent_ns != NULL && latency_ns != NULL, "no memory");
    memset(latency_ns, -1, count * sizeof *latency_ns);
    expected = count;
    arrived = 0;
    pthread_mutex_unlock(&lock);

    int64_t started_ns = now_ns();
    for (long number = 0; number < count; number++) {
        int64_t due_ns = started_ns + number * SECOND_NS / rate / TICK_NS * TICK_NS;
        struct timespec due = {due_ns / SECOND_NS, due_ns % SECOND_NS};
        while (now_ns() < due_ns) {
            clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
        }
        send_record(number);
    }

    struct timespec give_up = {time(NULL) + PATIENCE_SECONDS, 0};
    pthread_mutex_lock(&lock);
    while (arrived < expected) {
        require(pthread_cond_timedwait(&all_arrived, &lock, &give_up) == 0, "not every record arrived");
    }
    qsort(latency_ns, count, sizeof *latency_ns, ascending);
    const long places[] = {count / 2, count * 99 / 100, count * 999 / 1000, count - 1};
    for (int index = 0; index < 4; index++) {
        printf("%ld%c", (long)(latency_ns[places[index]] / 1000), index < 3 ? ' ' : '\n');
    }
    fflush(stdout);
    pthread_mutex_unlock(&lock);
}

int main(int count, char **arguments) {
    require(count >= 8, "too few arguments");
    broker = arguments[1];
    prefix = arguments[2];
    partitions = atoi(arguments[3]);
    record_bytes = atol(arguments[5]);
    producers = atoi(arguments[6]);
    groups = atoi(arguments[7]);
    topics = groups > 0 ? groups : 1;

    read_records(arguments[4]);
    start_producers(arguments + 8);
    for (int index = 0; index < groups; index++) {
        start_group(index);
    }
    if (groups == 0) {
        start_consumer();
    }

    long rate, amount;
    while (scanf("%ld %ld", &rate, &amount) == 2) {
        step(rate, amount);
    }
    _exit(0);
}
