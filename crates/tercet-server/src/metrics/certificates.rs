//! The deadlines of the node's certificates. A renewal replaces all series at once.

use std::fmt;
use std::sync::{Arc, Mutex};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use tercet_client::v1::CertificateStatus;

/// Clones share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct Certificates(Arc<Mutex<Vec<CertificateStatus>>>);

impl Certificates {
    pub(super) fn set(&self, certificates: &[CertificateStatus]) {
        certificates.clone_into(&mut self.0.lock().expect("nobody panics while holding it"));
    }
}

impl Collector for Certificates {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let certificates = self.0.lock().expect("nobody panics while holding it");
        let mut gauges = |name, help, time_ms: fn(&CertificateStatus) -> u64| {
            let mut metric =
                encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Gauge)?;
            for certificate in certificates.iter() {
                // These characters have a meaning in the text formats.
                let subject = certificate.subject.replace(['\\', '"', '\n'], "");
                let labels = [
                    ("role", &*certificate.role),
                    ("subject", &*subject),
                    ("serial", &*certificate.serial),
                ];
                metric.encode_family(&labels)?.encode_gauge(&(time_ms(certificate) / 1000))?;
            }
            Ok(())
        };
        let help = "When a certificate expires.";
        gauges("certificate_expiry_timestamp", help, |certificate| certificate.expiry_ms)?;
        let help = "When it is due for renewal.";
        gauges("certificate_renewal_timestamp", help, |certificate| certificate.renewal_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_renewed_certificate_leaves_no_series() {
        let metrics = Metrics::default();
        for (serial, expiry_ms) in [("0A", 7000), ("0B", 9000)] {
            let role = "node".to_owned();
            let subject = r#"O=\"A\"\, Inc"#.to_owned();
            let serial = str::to_owned(serial);
            metrics.note_certificates(&[CertificateStatus {
                role,
                subject,
                serial,
                expiry_ms,
                renewal_ms: 0,
            }]);
        }
        let text = metrics.encode();
        let line = r#"tercet_certificate_expiry_timestamp_seconds{role="node",subject="O=A, Inc",serial="0B"} 9"#;
        assert!(text.contains(line) && !text.contains("0A"), "{text}");
    }
}
