/* A device with mbedTLS. It verifies the gateway at 127.0.0.1 by that address, asks for small records,
 * subscribes to "a", and reads until a "!" arrives. It fails at a longer record.
 *
 * Arguments: port, CA file, bytes of a record (512 or 1024). */

#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <stdio.h>
#include <stdlib.h>

#define HOST "127.0.0.1"
#define READ_MILLIS_MAX 30000
#define MUST(call) must(call, #call)

/* CONNECT of MQTT 3.1.1 with the client ID "d", and SUBSCRIBE. */
static const unsigned char PACKETS[] = {
    0x10, 13, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 60, 0, 1, 'd', 0x82, 6, 0, 1, 0, 1, 'a', 0,
};

static int must(int result, const char *call) {
    if (result < 0) {
        fprintf(stderr, "%s: -0x%04x\n", call, (unsigned)-result);
        exit(1);
    }
    return result;
}

int main(int count, char **arguments) {
    if (count != 4) return 2;
    int record_bytes = atoi(arguments[3]);

    mbedtls_entropy_context entropy;
    mbedtls_ctr_drbg_context random;
    mbedtls_entropy_init(&entropy);
    mbedtls_ctr_drbg_init(&random);
    MUST(mbedtls_ctr_drbg_seed(&random, mbedtls_entropy_func, &entropy, NULL, 0));

    mbedtls_x509_crt ca;
    mbedtls_x509_crt_init(&ca);
    MUST(mbedtls_x509_crt_parse_file(&ca, arguments[2]));

    mbedtls_ssl_config config;
    mbedtls_ssl_config_init(&config);
    MUST(mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM, 0));
    mbedtls_ssl_conf_authmode(&config, MBEDTLS_SSL_VERIFY_REQUIRED);
    mbedtls_ssl_conf_ca_chain(&config, &ca, NULL);
    mbedtls_ssl_conf_rng(&config, mbedtls_ctr_drbg_random, &random);
    mbedtls_ssl_conf_read_timeout(&config, READ_MILLIS_MAX);
    /* The codes of RFC 6066: 1 is 512 bytes, 2 is 1024. */
    MUST(mbedtls_ssl_conf_max_frag_len(&config, record_bytes / 512));

    mbedtls_net_context net;
    mbedtls_ssl_context tls;
    mbedtls_net_init(&net);
    mbedtls_ssl_init(&tls);
    MUST(mbedtls_ssl_setup(&tls, &config));
    MUST(mbedtls_ssl_set_hostname(&tls, HOST));
    MUST(mbedtls_net_connect(&net, HOST, arguments[1], MBEDTLS_NET_PROTO_TCP));
    mbedtls_ssl_set_bio(&tls, &net, mbedtls_net_send, NULL, mbedtls_net_recv_timeout);
    MUST(mbedtls_ssl_handshake(&tls));
    MUST(mbedtls_ssl_write(&tls, PACKETS, sizeof PACKETS));

    for (;;) {
        /* One read returns one record. */
        unsigned char record[1 << 14];
        int bytes = MUST(mbedtls_ssl_read(&tls, record, sizeof record));
        if (bytes == 0 || bytes > record_bytes) {
            fprintf(stderr, "a record of %d bytes\n", bytes);
            return 1;
        }
        if (record[bytes - 1] == '!') return 0;
    }
}
