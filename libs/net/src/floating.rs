//! The values that describe a floating address, for `hearthd` and for `nsctl`, which writes its settings.

use std::net::{IpAddr, Ipv4Addr};

/// Maximum length of the name of an interface in Linux.
const INTERFACE_LEN_MAX: usize = 15;

/// Parses an address that can move between machines.
///
/// # Errors
/// The value, the reason and the way out.
pub fn floating_address(text: &str) -> Result<IpAddr, String> {
    let invalid = |reason| format!("invalid floating address {text:?}: {reason}");
    let Ok(address) = text.parse::<IpAddr>().map(|it| it.to_canonical()) else {
        return Err(invalid(
            "expected an IP address without a port or a prefix length, as in 10.1.0.100",
        ));
    };
    let is_special = match address {
        IpAddr::V4(address) => address == Ipv4Addr::BROADCAST,
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast() {
        return Err(invalid(
            "other machines cannot connect to it; choose an unused address of the voters' subnet",
        ));
    }
    Ok(address)
}

/// Parses the name of a network interface. The result is safe as a word of `keepalived.conf`.
///
/// # Errors
/// The value, the limit and the way out.
pub fn interface_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !(1..=INTERFACE_LEN_MAX).contains(&text.len()) || !text.chars().all(is_plain) {
        return Err(format!(
            "invalid interface {text:?}: expected 1 to {INTERFACE_LEN_MAX} letters, digits, dots, dashes or underscores, as \
             in enp3s0; `ip -brief address` lists them"
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_of_one_machine_in_a_network_can_float() {
        for (text, address) in [("::ffff:10.0.0.9", "10.0.0.9"), ("FD00::9", "fd00::9")] {
            assert_eq!(floating_address(text).unwrap().to_string(), address);
        }
        let texts = ",ns,10.0.0,10.0.0.256,10.0.0.9/24,10.0.0.9:9090,0.0.0.0,127.0.0.9,224.0.0.18,255.255.255.255,::,fe80::9";
        for text in texts.split(',') {
            let error = floating_address(text).unwrap_err();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
    }

    #[test]
    fn the_name_of_an_interface_is_one_plain_word() {
        assert_eq!(interface_name("bond0.12").as_deref(), Ok("bond0.12"));
        for text in ["", "eth0 }", "eth0\n", "eth0:1", "$a", "a234567890123456"] {
            assert!(interface_name(text).is_err(), "{text}");
        }
    }
}
